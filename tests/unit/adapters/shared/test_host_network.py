"""Tests reading this host's sockets and interfaces."""

from __future__ import annotations

import os
import socket
from ipaddress import ip_address
from pathlib import Path

import pytest

from adapters.shared import host_network
from adapters.shared.host_network import ListeningSocket, ipv4_of, listening_on, listening_sockets, mtu_of
from tests.support.waiting import eventually


def test_loopback_interface_is_read_and_a_missing_one_is_empty() -> None:
    assert (ipv4_of("lo"), mtu_of("lo") > 1280) == ("127.0.0.1", True)
    assert (ipv4_of("nowhere0"), mtu_of("nowhere0")) == ("", 0)


@pytest.mark.parametrize(("protocol", "kind"), [("tcp", socket.SOCK_STREAM), ("udp", socket.SOCK_DGRAM)])
def test_real_listener_is_found_with_its_inode(protocol: str, kind: int) -> None:
    with socket.socket(type=kind) as server:
        server.bind(("127.0.0.1", 0))
        if protocol == "tcp":
            server.listen()
        expected = ListeningSocket(ip_address("127.0.0.1"), server.getsockname()[1], os.fstat(server.fileno()).st_ino)
        # The kernel may skip an entry while other programs open and close sockets.
        eventually(lambda: expected in listening_sockets(protocol, [expected.port]), "the listener")


def test_loopback_listeners_are_separate_and_connections_do_not_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loopback = f"{socket.htonl(0x7F000001):08X}"
    rows = [(f"{loopback}:0019", "0A"), ("00000000:0050", "0A"), ("00000000:0016", "0A"), ("00000000:01BB", "01")]
    lines = (f"0: {local} 00000000:0000 {state} 0:0 0:0 0 0 0 1\n" for local, state in rows)
    (tmp_path / "tcp").write_text("".join(("heading\n", *lines)))
    monkeypatch.setattr(host_network, "SOCKETS", tmp_path)
    ports = [("tcp", 22), ("tcp", 25), ("tcp", 80), ("tcp", 443), ("udp", 80)]
    assert listening_on(ports) == (("tcp", 22), ("tcp", 80))
    assert listening_on(ports, on_loopback=True) == (("tcp", 25),)

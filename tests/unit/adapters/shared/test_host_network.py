"""Tests reading this host's sockets and interfaces."""

import contextlib
import os
import socket
from collections.abc import Iterator
from ipaddress import ip_address
from pathlib import Path

import pytest

from adapters.shared import host_network, sock_diag
from adapters.shared.host_network import ipv4_of, listening_at, listening_on, listening_sockets, mtu_of
from adapters.shared.sock_diag import ListeningSocket
from tests.support.feature_probes import has_udp_diag
from tests.support.waiting import eventually_equal


def test_loopback_interface_is_read_and_a_missing_one_is_empty() -> None:
    assert (ipv4_of("lo"), mtu_of("lo") > 1280) == ("127.0.0.1", True)
    assert (ipv4_of("nowhere0"), mtu_of("nowhere0")) == ("", 0)


@pytest.fixture(params=["sock_diag", "proc"])
def source(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    """Leaves only one source of sockets."""
    host_network._has_sock_diag.cache_clear()
    if request.param == "proc":
        # No kernel has a module for this experimental protocol, so it responds as it does without `udp_diag`.
        monkeypatch.setattr(host_network, "PROTOCOLS", {"tcp": 253, "udp": 253})
    else:
        if not has_udp_diag():
            pytest.skip("this kernel has no udp_diag")
        monkeypatch.setattr(host_network, "SOCKETS", tmp_path)
    yield
    host_network._has_sock_diag.cache_clear()


@pytest.mark.usefixtures("source")
@pytest.mark.parametrize(("protocol", "kind"), [("tcp", socket.SOCK_STREAM), ("udp", socket.SOCK_DGRAM)])
@pytest.mark.parametrize(("family", "address"), [(socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::ffff:127.0.0.1")])
def test_only_listeners_on_the_given_ports_are_found(protocol: str, kind: int, family: int, address: str) -> None:
    with contextlib.ExitStack() as stack:
        first, last, unwanted, client = sockets = [stack.enter_context(socket.socket(family, kind)) for _ in range(4)]
        for sock in sockets:
            sock.bind((address, 0))
            if protocol == "tcp" and sock is not client:
                sock.listen()
        client.connect(unwanted.getsockname())
        own = {
            sock: ListeningSocket(ip_address(address), sock.getsockname()[1], os.fstat(sock.fileno()).st_ino)
            for sock in sockets
        }
        more_than_one_filter_holds = range(1, 6_000)
        ports = [own[first].port, own[client].port, *more_than_one_filter_holds, own[last].port]
        # The kernel may skip an entry while other programs open and close sockets.
        eventually_equal(lambda: set(listening_sockets(protocol, ports)) & set(own.values()), {own[first], own[last]})


@pytest.mark.usefixtures("source")
@pytest.mark.parametrize("source", ["proc"], indirect=True)
def test_loopback_listeners_are_separate_and_connections_do_not_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loopback = f"{socket.htonl(0x7F000001):08X}"
    rows = [(f"{loopback}:0019", "0A"), ("00000000:0050", "0A"), ("00000000:0016", "0A"), ("00000000:01BB", "01")]
    lines = (f"0: {local} 00000000:0000 {state} 0:0 0:0 0 0 0 1\n" for local, state in rows)
    (tmp_path / "tcp").write_text("".join(("heading\n", *lines)))
    monkeypatch.setattr(host_network, "SOCKETS", tmp_path)
    ports = [("tcp", 22), ("tcp", 25), ("tcp", 80), ("tcp", 443), ("udp", 80)]
    assert listening_on(ports).beyond_loopback == (("tcp", 22), ("tcp", 80))
    assert listening_on(ports).on_loopback == (("tcp", 25),)


@pytest.mark.usefixtures("source")
@pytest.mark.parametrize("source", ["sock_diag"], indirect=True)
@pytest.mark.parametrize("position", [sock_diag.PORTS_MAX - 1, sock_diag.PORTS_MAX])
def test_port_at_the_boundary_of_two_filters_is_found(position: int) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        own = ("tcp", server.getsockname()[1])
        earlier = [("tcp", 1 + index) for index in range(position)]
        eventually_equal(lambda: listening_on([*earlier, own]).on_loopback[-1:], (own,))


@pytest.mark.parametrize(("protocol", "kind"), [("tcp", socket.SOCK_STREAM), ("udp", socket.SOCK_DGRAM)])
@pytest.mark.parametrize(("bound", "taken"), [("127.0.0.2", ["127.0.0.2"]), ("0.0.0.0", ["127.0.0.2", "127.0.0.3"])])
def test_a_place_is_in_use_by_a_program_at_its_address_or_at_all(
    protocol: str, kind: int, bound: str, taken: list[str]
) -> None:
    with socket.socket(type=kind) as sock:
        sock.bind((bound, 0))
        if protocol == "tcp":
            sock.listen()
        places = [(protocol, address, sock.getsockname()[1]) for address in ("127.0.0.2", "127.0.0.3")]
        eventually_equal(lambda: [address for _, address, _ in listening_at(places)], taken)

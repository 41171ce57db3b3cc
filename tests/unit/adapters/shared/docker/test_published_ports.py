"""Tests finding published ports whose server listens only on its overlay address."""

import os
import socket
from ipaddress import ip_address

import pytest

from adapters.shared.docker import published_ports
from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.published_ports import UnreachablePort, unreachable_ports

OVERLAY, BRIDGE, LOOPBACK, ANY = "10.32.0.7", "172.17.0.2", "127.0.0.1", "0.0.0.0"


def container(port: str, docker_address: str = BRIDGE) -> DockerContainer:
    network = {"Ports": {port: [{"HostPort": "8080"}]}, "Networks": {"any": {"IPAddress": docker_address}}}
    return parse_container({"Name": "/web", "State": {"Pid": os.getpid()}, "NetworkSettings": network})


@pytest.mark.parametrize(
    ("bound", "docker_address", "is_unreachable"),
    [
        ([OVERLAY], BRIDGE, True),
        ([LOOPBACK, OVERLAY], BRIDGE, True),
        ([OVERLAY, BRIDGE], BRIDGE, False),
        ([ANY], BRIDGE, False),
        ([], BRIDGE, False),
        ([OVERLAY], OVERLAY, False),
    ],
)
def test_port_is_unreachable_if_its_server_listens_only_where_docker_does_not_forward(
    monkeypatch: pytest.MonkeyPatch, bound: list[str], docker_address: str, is_unreachable: bool
) -> None:
    monkeypatch.setattr(published_ports, "_listeners", lambda *_: map(ip_address, bound))
    ports = list(unreachable_ports(container("80/tcp", docker_address), [f"{OVERLAY}/12"]))
    assert ports == [UnreachablePort("web", "80/tcp", "8080", OVERLAY)] * is_unreachable


def test_address_of_a_real_listener_is_read_from_proc() -> None:
    with socket.create_server((LOOPBACK, 0)) as server:
        assert ip_address(LOOPBACK) in published_ports._listeners(os.getpid(), "tcp", server.getsockname()[1])


def test_sctp_port_is_not_checked() -> None:
    assert list(unreachable_ports(container("80/sctp"), [f"{OVERLAY}/12"])) == []

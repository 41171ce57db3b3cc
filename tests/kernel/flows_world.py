"""An exposed host with an uplink, and helpers that start and count UDP flows through its services."""

import socket
import subprocess
from collections import Counter
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import pytest

from core.kernel.nat_objects import BridgeAddress, Listener, Services
from core.kernel.objects import Done, Verb
from datapath.firewall import conntrack
from datapath.netlink import client, interfaces
from tests.kernel.datapath_world import Host, Namespace, devices
from tests.kernel.services_world import wait_for_stale_flows

MANY, FEW = 2_000, 30
OWN, OWN_IPV6, REMOTE = "192.0.2.1", "fd00:2::1", "192.0.2.2"
ONE, TWO, THREE = "10.32.0.1", "10.32.0.2", "10.32.0.3"


def exposed_host() -> Iterator[Host]:
    created = Host(1)
    created.create(*devices(1), BridgeAddress("weave", "10.32.0.9/12"))
    ip(created, "link add eth0 up type veth peer peer0", "link set peer0 up", f"address add {OWN}/24 dev eth0")
    ip(created, f"address add {OWN_IPV6}/64 dev eth0 nodad")
    yield created
    wait_for_stale_flows()
    created.remove()


def ip(namespace: Namespace, *commands: str) -> None:
    subprocess.run(("ip", "-n", namespace.name, "-batch", "-"), input="\n".join(commands), text=True, check=True)


def results_of(monkeypatch: pytest.MonkeyPatch, owner: ModuleType | type, name: str) -> list[Any]:
    """Return a list that receives the result of each call of a function."""
    results: list[Any] = []
    function = getattr(owner, name)

    def recorded(*args: object, **kwargs: object) -> object:
        results.append(result := function(*args, **kwargs))
        return result

    monkeypatch.setattr(owner, name, recorded)
    return results


def udp(port: int, *backends: str, address: str = "") -> Listener:
    return Listener("udp", address, port, tuple((backend, 53) for backend in backends))


def forward(host: Host, *listeners: Listener) -> None:
    assert host.execute(Verb.CHANGE, Services(listeners)) == Done()


def send(host: Host, address: str, port: int, count: int, first_source_port: int = 10_000) -> None:
    """Start UDP flows, after earlier deletions have ended."""
    wait_for_stale_flows()
    start_flows(host, address, port, range(first_source_port, first_source_port + count))


def start_flows(host: Host, address: str, port: int, source_ports: range) -> None:
    def start() -> None:
        for source_port in source_ports:
            with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as sock:
                sock.bind(("", source_port))
                sock.sendto(b"x", (address, port))

    host.run(start)


def flows(host: Host) -> Counter[tuple[int, str]]:
    """Count the UDP entries by destination port and backend."""

    def read() -> Iterator[tuple[int, str]]:
        for family in interfaces.IP_FAMILIES:
            for entry in map(client.attributes, conntrack.entries(family)):
                protocol, _, (_, port) = conntrack.parse_tuple(entry[conntrack.CTA_TUPLE_ORIG])
                _, (backend, _), _ = conntrack.parse_tuple(entry[conntrack.CTA_TUPLE_REPLY])
                if protocol == socket.IPPROTO_UDP:
                    yield int.from_bytes(port, "big"), socket.inet_ntop(family, backend)

    return host.run(lambda: Counter(read()))


def remaining_flows(host: Host) -> Counter[tuple[int, str]]:
    wait_for_stale_flows()
    return flows(host)

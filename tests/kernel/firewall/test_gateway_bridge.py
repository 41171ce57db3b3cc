"""Tests which source address others see of a container's socket that is bound to its address on our network."""

import socket
from collections.abc import Iterator

import pytest

from datapath.firewall import gateway_bridge
from tests.kernel.datapath_world import Namespace, ip
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = [NEEDS_PRIVILEGES, pytest.mark.quick]
OWN, ON_GATEWAY_BRIDGE, IN_TUNNEL = "10.48.0.2", "172.18.0.2", "10.8.0.2"
NEIGHBOUR, OUTSIDE, FAR_SITE = "10.48.0.1", "172.18.0.1", "10.8.0.1"
LINKS = {"eth0": (OWN, NEIGHBOUR), "eth1": (ON_GATEWAY_BRIDGE, OUTSIDE), "wg0": (IN_TUNNEL, FAR_SITE)}
"""The container's interfaces, with its address and that of the other end."""


@pytest.fixture
def container(host: Namespace) -> Iterator[Namespace]:
    container = Namespace()
    for name, (near, far) in LINKS.items():
        ip(
            container,
            f"link add {name} up type veth peer name {name} netns {host.name}",
            f"addr add {near}/24 dev {name}",
        )
        ip(host, f"link set {name} up", f"addr add {far}/24 dev {name}")
    for name in ("all", *LINKS):
        host.sh("sysctl", f"net.ipv4.conf.{name}.rp_filter=0").check_returncode()
    yield container
    container.remove()


def bound(address: str) -> socket.socket:
    sock = socket.socket(type=socket.SOCK_DGRAM)
    sock.bind((address, 0))
    sock.settimeout(TIMEOUT_S)
    return sock


def source_seen(container: Namespace, host: Namespace, source: str, destination: str) -> str:
    """Exchange a datagram in each direction, and return the client's address as the server sees it."""
    with container.run(lambda: bound(source)) as client, host.run(lambda: bound(destination)) as server:
        client.sendto(b"request", server.getsockname())
        _, sender = server.recvfrom(100)
        server.sendto(b"reply", sender)
        assert client.recv(100) == b"reply"
        return sender[0]


@pytest.mark.parametrize(("translates_source", "seen_outside"), [(True, ON_GATEWAY_BRIDGE), (False, OWN)])
def test_only_the_own_address_is_translated_and_only_on_the_gateway_interface(
    container: Namespace, host: Namespace, translates_source: bool, seen_outside: str
) -> None:
    gateway_bridge.set_rules(container.path, OWN, ON_GATEWAY_BRIDGE, {"udp": (3478,)}, translates_source)
    seen = [source_seen(container, host, OWN, destination) for destination in (OUTSIDE, NEIGHBOUR, FAR_SITE)]
    assert seen == [seen_outside, OWN, OWN]
    assert source_seen(container, host, IN_TUNNEL, OUTSIDE) == IN_TUNNEL


def test_flow_that_began_before_the_table_is_translated_unless_it_works(container: Namespace, host: Namespace) -> None:
    # Docker's rules for its DNS server enable conntrack and NAT before the container starts.
    dockers_rules = (
        "table ip docker { chain out { type nat hook postrouting priority 100; udp dport 53 masquerade; }; }"
    )
    container.sh("nft", dockers_rules).check_returncode()
    with (
        container.run(lambda: bound(OWN)) as unanswered,
        container.run(lambda: bound(OWN)) as answered,
        host.run(lambda: bound(OUTSIDE)) as server,
    ):

        def sender_seen(client: socket.socket) -> tuple[str, int]:
            client.sendto(b"request", server.getsockname())
            return server.recvfrom(100)[1]

        sender_seen(unanswered)
        server.sendto(b"reply", sender_seen(answered))
        assert answered.recv(100) == b"reply"
        gateway_bridge.set_rules(container.path, OWN, ON_GATEWAY_BRIDGE, {"tcp": (80,)}, translates_source=True)
        assert [sender_seen(client)[0] for client in (unanswered, answered)] == [ON_GATEWAY_BRIDGE, OWN]

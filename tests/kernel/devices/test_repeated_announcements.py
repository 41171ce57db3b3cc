"""The agent's announcements must say what the container's own kernel would say."""

import select
import socket
from collections.abc import Callable, Iterator

import pytest

from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import LibnetworkVeth
from datapath.devices import exposed_addresses
from tests.kernel.datapath_world import MTU, Host, Namespace, devices, sh
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES

ADDRESS = "fd00:10:32::5/64"
PAIR = LibnetworkVeth("e1", "ethwe", "vethwepl000000a", "vethwepg000000a", "02:57:0a:20:00:05", MTU, (ADDRESS,))
ETH_P_ALL = 3
ICMPV6_TYPE_AT, FLAGS_AT, ADVERTISEMENT, ROUTER_FLAG = 54, 58, b"\x88", 0x80
FORWARDING = "echo {} >/proc/sys/net/ipv6/conf/all/forwarding"


@pytest.fixture
def host() -> Iterator[Host]:
    """A host with one container on a Docker network."""
    host = Host(1)
    try:
        host.containers.append(Namespace())
        host.create(*devices(1), PAIR)
        host.sh("ip", "link", "set", PAIR.inner_ifname, "netns", host.containers[0].name)
        yield host
    finally:
        host.remove()


def router_flags(host: Host, mac: str) -> set[bool]:
    """Ask the driver to announce a MAC address, and return the flags of the advertisements that it sends."""
    return flags_sent_by(host, lambda: host.driver.announce(mac, (ADDRESS,)))


def flags_sent_by(host: Host, action: Callable[[], None]) -> set[bool]:
    with host.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)) as capture:
        host.run(lambda: capture.bind(("weave", ETH_P_ALL)))
        host.run(action)
        frames = []
        while select.select([capture], [], [], 0)[0]:
            frames.append(capture.recv(128))
    return {bool(frame[FLAGS_AT] & ROUTER_FLAG) for frame in frames if frame[ICMPV6_TYPE_AT:][:1] == ADVERTISEMENT}


def test_mac_address_that_a_docker_container_has_replaced_is_not_announced(host: Host) -> None:
    for mac, expected in (("02:00:00:00:09:09", set()), (PAIR.mac, {False})):
        sh("ip", "-n", host.containers[0].name, "link", "set", PAIR.inner_ifname, "address", mac)
        assert router_flags(host, PAIR.mac) == expected


@pytest.mark.parametrize("is_router", [False, True])
def test_container_is_announced_as_a_router_if_it_forwards(host: Host, is_router: bool) -> None:
    host.sh("sh", "-c", FORWARDING.format(int(not is_router)))
    host.containers[0].sh("sh", "-c", FORWARDING.format(int(is_router)))
    assert router_flags(host, PAIR.mac) == {is_router}


@pytest.mark.parametrize("is_router", [False, True])
def test_exposed_host_is_announced_as_a_router_if_it_forwards(host: Host, is_router: bool) -> None:
    host.sh("sh", "-c", FORWARDING.format(int(is_router)))
    mac = host.sh("ip", "-br", "link", "show", "weave").stdout.split()[2]
    assert flags_sent_by(host, lambda: exposed_addresses.ensure(BridgeAddress("weave", ADDRESS))) == {is_router}
    assert router_flags(host, mac) == {is_router}

"""Tests that the records on a host end never keep the host's programs from listing its interfaces."""

import json
import socket
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

import pytest

from core.attach.interface_settings import ROUTES_MAX
from core.kernel.objects import ContainerAddress, ContainerRoute, KernelObject
from datapath.netns import opened
from tests.kernel.datapath_world import Host, sh
from tests.kernel.pods import NUMBER, OTHER_MAC, RealPod
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]
LONG_IPV6 = "fd00:1111:2222:3333:4444:5555:6666"
Many = Callable[[RealPod], Sequence[KernelObject]]


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(NUMBER)
    yield created
    created.remove()


def ipv4_routes(pod: RealPod) -> list[ContainerRoute]:
    return [replace(pod.route, destination=f"172.20.{100 + number}.0/24") for number in range(ROUTES_MAX - 1)]


def ipv6_routes(pod: RealPod) -> list[ContainerRoute]:
    destinations = (f"{LONG_IPV6}:{0x1000 + number:x}/128" for number in range(ROUTES_MAX - 1))
    return [replace(pod.route, destination=text, gateway=f"{LONG_IPV6}:ffff") for text in destinations]


def addresses(pod: RealPod) -> list[ContainerAddress]:
    return [replace(pod.ipv6, cidr=f"{LONG_IPV6}:{0x2000 + number:x}/112") for number in range(60)]


def is_listed(host: Host, pod: RealPod) -> bool:
    """Return whether glibc sees the host end. `getifaddrs` reads the same list, but would never return."""
    return pod.pair.host_ifname in dict(host.run(socket.if_nameindex)).values()


def destinations(pod: RealPod) -> set[str]:
    families = (json.loads(pod.ip("-j", family, "route", "show", "proto", "87")) for family in ("-4", "-6"))
    return {route["dst"] for routes in families for route in routes}


@pytest.mark.parametrize("kinds", [(ipv4_routes,), (ipv6_routes,), (addresses,), (addresses, ipv6_routes)])
def test_any_number_of_routes_and_addresses_is_applied_and_withdrawn(host: Host, kinds: tuple[Many, ...]) -> None:
    pod = RealPod(host)
    many = [item for kind in kinds for item in kind(pod)]
    for wanted in (many, many[::2], []):
        pod.reconcile(*wanted)
        assert is_listed(host, pod)
        assert len(destinations(pod)) + len(pod.inside().addresses) == len(wanted) + 3


def test_objects_that_the_runtime_takes_one_after_another_do_not_pile_up(host: Host) -> None:
    pod = RealPod(host)
    for route in ipv4_routes(pod):
        pod.reconcile(route)
        pod.delete(route)
    assert is_listed(host, pod)


def test_interface_with_many_routes_still_belongs_to_its_runtime(host: Host) -> None:
    pod = RealPod(host)
    routes = ipv4_routes(pod)
    pod.reconcile(*routes)
    pod.delete(pod.up)
    pod.set_link("net1", OTHER_MAC, 1300)
    pod.ip("link", "set", "net1", "up")
    pod.ip("address", "add", "192.0.2.1/24", "dev", "net1")
    pod.ip("link", "set", "net1", "alias", "")
    before = pod.inside()
    pod.reconcile(*routes)
    assert pod.inside()._replace(gateways=()) == before
    restored = destinations(pod)
    assert routes[-1].destination in restored
    assert not restored & {"default", routes[0].destination}
    pod.reconcile()
    assert destinations(pod) == set()


def test_link_with_many_addresses_stays_down(host: Host) -> None:
    pod = RealPod(host)
    # These records are short enough to leave no room for any other.
    many = [replace(pod.ipv6, cidr=f"fd00::{number:x}/64") for number in range(1, 40)]
    pod.reconcile(*many, without=(pod.route,))
    pod.delete(pod.up)
    pod.reconcile(*many, without=(pod.route,))
    assert not pod.inside().is_up


def test_namespace_without_a_path_does_not_fail_the_dump(host: Host) -> None:
    pod = RealPod(host)
    pod.reconcile(*ipv4_routes(pod))
    with opened(pod.pair.netns):
        sh("umount", "--lazy", pod.pair.netns)
        assert {pod.pair, pod.ipv4} <= set(pod.observe())


def test_route_without_a_record_is_observed_once(host: Host) -> None:
    pod = RealPod(host)
    pod.reconcile(*ipv4_routes(pod))
    keys = [item.key for item in pod.observe()]
    assert len(keys) == len(set(keys))

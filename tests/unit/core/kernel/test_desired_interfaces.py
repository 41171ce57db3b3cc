"""Tests the kernel objects that are derived from the record of a container's interface."""

import pytest

from core.defaults.dns import DNS_SERVER, DNS_SERVER_IPV6, DNS_SERVER_SUBNET
from core.facts.types import AttachmentRecord
from core.kernel.desired_interfaces import MULTICAST, attachment_objects, dns_server_addresses, dns_server_for, in_order
from core.kernel.objects import Bridge, ContainerLinkUp, ContainerRoute, KernelObject, LibnetworkVeth
from tests.unit.core.playbook import ME, config

IPV4, IPV6 = "10.32.0.1/24", "fd00::1/64"


def objects_of(*addresses: str, netns: str = "/run/netns/c1") -> list[KernelObject]:
    settings = config(dns_server_addresses=dns_server_addresses(has_ipv6=True))
    record = AttachmentRecord("02:00:00:00:00:07", addresses, netns, True, "attach", 0)
    return list(attachment_objects(settings, "c1", "ethwe", record))


@pytest.mark.parametrize(
    ("addresses", "routes", "server"),
    [
        ((IPV4,), [DNS_SERVER_SUBNET, MULTICAST], DNS_SERVER),
        ((IPV6,), [f"{DNS_SERVER_IPV6}/128"], DNS_SERVER_IPV6),
        ((IPV4, IPV6), [DNS_SERVER_SUBNET, f"{DNS_SERVER_IPV6}/128", MULTICAST], DNS_SERVER),
    ],
)
def test_container_gets_routes_and_a_dns_server_only_in_its_address_families(
    addresses: tuple[str, ...], routes: list[str], server: str
) -> None:
    assert [item.destination for item in objects_of(*addresses) if isinstance(item, ContainerRoute)] == routes
    assert dns_server_for(addresses) == server


def test_interface_without_addresses_exists_only_for_libnetwork() -> None:
    assert objects_of() == []
    assert [type(item) for item in objects_of(netns="")] == [LibnetworkVeth]


def test_objects_are_sorted_by_stage_and_the_first_with_a_key_wins() -> None:
    first, second = (Bridge("weave", ME, mtu) for mtu in (1376, 1300))
    link_up = ContainerLinkUp("c1", "ethwe", "/run/netns/c1")
    assert in_order((link_up, first, second)) == (first, link_up)

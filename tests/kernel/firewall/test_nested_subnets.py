"""Tests exports and routing into subnets that lie inside another subnet of the host, with real packets."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from core.kernel.nat_objects import BridgeAddress, Listener, NatRules
from core.kernel.subnets import IsolatedSubnet, Membership
from tests.kernel.datapath_world import Namespace, endpoint, ip
from tests.kernel.policy_world import gets_response
from tests.kernel.services_world import GATEWAY, RANGE, World, exchange, wait_for_stale_flows
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
MIDDLE_SUBNET, INNER_SUBNET = "10.40.0.0/16", "10.40.2.0/24"
MIDDLE_GATEWAY, INNER_GATEWAY = "10.40.0.9", "10.40.2.9"
OUTER, MIDDLE, INNER, LODGER = "10.32.0.1", "10.40.0.1", "10.40.2.1", "10.40.2.77"
"""Containers. The last one belongs to the outer subnet, but its address lies in the inner one."""
PORT, EXPORTED = 8000, {OUTER: 80, MIDDLE: 81, INNER: 82, LODGER: 83}
SUBNETS = (RANGE, MIDDLE_SUBNET, INNER_SUBNET)
RULES = NatRules("weave", SUBNETS, SUBNETS, nested=(f"{MIDDLE_GATEWAY}/16", f"{INNER_GATEWAY}/24"))


def attach(world: World, number: int, address: str, subnet: str) -> None:
    container = world.containers[address] = Namespace()
    world.a.containers.append(container)
    pair, *settings = endpoint(container, number, f"{address}/{subnet.partition('/')[2]}")
    world.a.create(replace(pair, membership=Membership((subnet,), is_open=subnet == RANGE)), *settings)


@pytest.fixture(scope="module")
def hosts() -> Iterator[World]:
    world = World()
    try:
        world.a.create(*map(IsolatedSubnet, SUBNETS), *(BridgeAddress("weave", cidr) for cidr in RULES.nested))
        for number, container in enumerate(((MIDDLE, MIDDLE_SUBNET), (INNER, INNER_SUBNET), (LODGER, RANGE)), 4):
            attach(world, number, *container)
        for address in EXPORTED:
            world.serve(world.containers[address], address, PORT, "udp")
        world.set_listeners(*(Listener("udp", "", port, ((address, PORT),)) for address, port in EXPORTED.items()))
        ip(world.out, f"route add {RANGE} via {world.ingress_ip}")
        yield world
    finally:
        world.remove()


@pytest.fixture
def world(hosts: World) -> World:
    set_rules(hosts, RULES)
    return hosts


def set_rules(world: World, rules: NatRules) -> None:
    world.a.create(rules)
    assert rules in world.a.observe()
    wait_for_stale_flows()


def test_outside_clients_get_the_hosts_address_in_the_narrowest_subnet(world: World) -> None:
    for server, source in {OUTER: GATEWAY, MIDDLE: MIDDLE_GATEWAY, INNER: INNER_GATEWAY, LODGER: INNER_GATEWAY}.items():
        assert world.query(world.out, world.ingress_ip, EXPORTED[server], "udp") == (server, source)
        assert world.query(world.out, server, PORT, "udp") == (server, source)


@pytest.mark.parametrize("bridge_filters", "01")
def test_export_serves_the_host_and_containers_of_all_subnets(world: World, bridge_filters: str) -> None:
    world.a.sh("sysctl", "-qw", f"net.bridge.bridge-nf-call-iptables={bridge_filters}")
    clients = [(world.a, address) for address in ("127.0.0.1", world.ingress_ip, GATEWAY)]
    clients += [(world.containers[OUTER], GATEWAY), (world.containers[INNER], INNER_GATEWAY)]
    for client, address in clients:
        assert world.query(client, address, EXPORTED[INNER], "udp") == (INNER, INNER_GATEWAY), address


@pytest.mark.parametrize("options", [{"masqueraded": ()}, {"local": ("10.40.0.0-10.40.255.255",)}], ids=str)
def test_export_serves_localhost_where_other_clients_are_not_masqueraded(world: World, options: dict) -> None:
    set_rules(world, replace(RULES, **options))
    assert world.query(world.a, "127.0.0.1", EXPORTED[INNER], "udp") == (INNER, INNER_GATEWAY)


def test_udp_client_that_came_before_the_hosts_address_is_served_and_working_flows_stay(world: World) -> None:
    set_rules(world, replace(RULES, nested=()))
    with (
        world.open(world.out, world.ingress_ip, EXPORTED[INNER], "udp") as early,
        world.open(world.out, world.ingress_ip, EXPORTED[LODGER], "udp") as working,
    ):
        assert not gets_response(early)
        assert exchange(working) == (LODGER, GATEWAY)
        set_rules(world, RULES)
        assert exchange(early) == (INNER, INNER_GATEWAY)
        assert exchange(working) == (LODGER, GATEWAY)


def test_udp_client_follows_a_new_address_of_the_host(world: World) -> None:
    former = "10.40.2.8"
    ip(world.a, f"addr add {former}/24 dev weave")
    set_rules(world, replace(RULES, nested=(f"{former}/24",)))
    with world.open(world.out, world.ingress_ip, EXPORTED[INNER], "udp") as client:
        assert exchange(client) == (INNER, former)
        ip(world.a, f"addr delete {former}/24 dev weave")
        set_rules(world, RULES)
        assert exchange(client) == (INNER, INNER_GATEWAY)


@pytest.mark.parametrize("order", [-1, 1], ids=["inner address first", "outer address first"])
def test_route_through_the_host_does_not_let_the_outer_subnet_in(world: World, order: int) -> None:
    for cidr in (f"{GATEWAY}/12", *RULES.nested)[::order]:
        ip(world.a, f"addr delete {cidr} dev weave", f"addr add {cidr} dev weave")
    client = world.containers[OUTER]
    ip(client, f"route replace {INNER_SUBNET} via {GATEWAY}")
    assert world.query(client, LODGER, PORT, "udp")[0] == LODGER
    assert world.query(client, INNER, PORT, "udp") == ("", "")

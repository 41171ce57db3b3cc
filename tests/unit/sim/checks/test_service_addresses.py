"""Tests that the simulator requires a serving host to get an address, if one is free (invariant I39)."""

from unittest.mock import patch

import pytest

from core.services import services
from core.services.joined_networks import JoinedNetworks
from core.types import cidr_of, subnet_of
from sim.actions import Action, Attach, Export, ServeOnNetwork, Split, StartPluginContainer
from sim.expected.state import Violation
from tests.unit.sim.watched import A, B, SimulatedNetwork

SUBNET, SUBNET_SIZE = "10.32.0.16/28", 16
"""At first, only the first host owns addresses in it."""
WAIT_MS = 90_000
"""A path must settle before the deadline begins."""


def network_after(*actions: Action) -> SimulatedNetwork:
    network = SimulatedNetwork(universe="10.32.0.0/16")
    for action in actions:
        network.wait(2_000)
        assert network.perform(action) == [True]
    return network


def prefixes_of(network: SimulatedNetwork, host: int) -> list[str]:
    return sorted(item.cidr.partition("/")[2] for item in network.world.hosts[host].kernel.exposed())


def only_default_subnets(missing: list[str], defaults: tuple[str, ...], _retries: int) -> list[str]:
    return [subnet for subnet in missing if subnet in defaults]


def test_host_of_an_endpoint_must_get_an_address_in_its_subnet() -> None:
    network = network_after(Attach(B, "web", f"net:{SUBNET}"))
    with patch.object(services, "_next_request", only_default_subnets):
        network.perform(Export(A, 1))
        with pytest.raises(Violation, match=f"I39: after 35 s, b has no address in {SUBNET} for service s1"):
            network.wait(WAIT_MS)


def test_listening_host_must_get_an_address_in_the_subnet_of_a_remote_endpoint() -> None:
    network = network_after(Attach(A, "web", f"net:{SUBNET}"), Export(A, 1))
    network.wait(5_000)
    with patch.object(services, "_next_request", only_default_subnets):
        network.perform(Export(A, 1, is_everywhere=True))
        with pytest.raises(Violation, match=f"I39: after 35 s, b has no address in {SUBNET} for service s1"):
            network.wait(WAIT_MS)


def test_listening_host_must_get_an_address_in_a_named_network() -> None:
    network = network_after(ServeOnNetwork(A, 1, "shop_default"))
    network.wait(5_000)
    with patch.object(JoinedNetworks, "_request_address"):
        network.perform(ServeOnNetwork(A, 1, "shop_default", is_everywhere=True))
        with pytest.raises(Violation, match="I39: after 35 s, b has no address in the network shop_default"):
            network.wait(WAIT_MS)


def test_host_of_an_endpoint_must_get_an_address_in_a_named_network() -> None:
    network = network_after(StartPluginContainer(B, "web", network="proxy"), ServeOnNetwork(A, 1, "proxy"))
    network.wait(5_000)
    with patch.object(JoinedNetworks, "_request_address"):
        network.perform(ServeOnNetwork(A, 2, "proxy", "web"))
        with pytest.raises(Violation, match="I39: after 35 s, b has no address in the network proxy"):
            network.wait(WAIT_MS)


def test_address_with_another_prefix_is_not_enough_for_a_return_path() -> None:
    subnet = "10.32.0.0/28"
    network = network_after(Attach(A, "db"), Export(A, 2, "db"), Attach(A, "web", f"net:{subnet}"))
    [own] = network.world.hosts[A].kernel.exposed()
    assert cidr_of(own.cidr).address in subnet_of(subnet)
    with patch.object(services, "_next_request", only_default_subnets):
        network.perform(Export(A, 1, "web", keeps_client_address=True))
        with pytest.raises(Violation, match=f"I39: after 35 s, a has no address in {subnet} for service s1"):
            network.wait(WAIT_MS)


def test_full_subnet_is_a_reason_to_have_no_address() -> None:
    network = network_after(*(Attach(A, name, "net:10.32.0.0/30") for name in ("one", "two")), Export(A, 1))
    network.wait(WAIT_MS)
    assert prefixes_of(network, A) == ["16"]


def test_unreachable_owner_is_a_reason_to_have_no_address() -> None:
    network = network_after(Attach(B, "web", f"net:{SUBNET}"), Split((B,)))
    for number in range(SUBNET_SIZE):
        if not network.simulation.expected.pending[B]:
            network.perform(Attach(B, f"web{number}", f"net:{SUBNET}"))
            network.wait(1_000)
    network.perform(Export(B, 1))
    network.wait(WAIT_MS)
    assert prefixes_of(network, B) == ["16"]

"""Tests which addresses a host hides from a mesh VPN that carries the overlay, and for how long."""

import pytest

from core.events import UnderlayChanged
from core.kernel.nat_objects import NatRules
from sim.actions import Attach, Expose, Hide, Kill, RemovePeers, Retire, Start
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

MTU = 1376


@pytest.fixture
def network() -> SimulatedNetwork:
    """Three exposed hosts, of which c is in another subnet, and a container."""
    network = SimulatedNetwork(THREE, all_objects=True)
    network.wait(5_000)
    addresses = {A: "10.9.0.1/24", B: "10.9.0.2/24", C: "10.8.0.3/24"}
    assert all(network.perform(*(Expose(*item) for item in addresses.items()), Attach(B, "lighthouse", "10.9.0.7/24")))
    network.wait(5_000)
    return network


def report_underlay(network: SimulatedNetwork, mtu_max: int, *, has_tunnel: bool) -> None:
    network.world.apply(network.world.hosts[A], UnderlayChanged((), mtu_max, (), has_tunnel))


def hidden(network: SimulatedNetwork) -> tuple[str, ...]:
    network.wait(3_000)
    (rules,) = (item for item in network.world.hosts[A].kernel.observe() if isinstance(item, NatRules))
    return rules.hidden_from_vpn


def test_only_other_hosts_are_hidden_and_only_while_a_tunnel_is_used(network: SimulatedNetwork) -> None:
    assert hidden(network) == ()
    report_underlay(network, MTU, has_tunnel=True)
    assert hidden(network) == ("10.9.0.2",)
    network.perform(Hide(B), Expose(C, "10.9.0.3/24"))
    assert hidden(network) == ("10.9.0.3",)
    report_underlay(network, MTU, has_tunnel=False)
    assert hidden(network) == ()


def test_addresses_stay_hidden_while_a_restarted_agent_has_no_neighbours(network: SimulatedNetwork) -> None:
    report_underlay(network, MTU, has_tunnel=True)
    assert hidden(network) == ("10.9.0.2",)
    network.perform(Kill(A), Start(A))
    report_underlay(network, 0, has_tunnel=False)
    assert hidden(network) == ("10.9.0.2",)


def test_address_of_a_removed_host_is_free_for_containers(network: SimulatedNetwork) -> None:
    report_underlay(network, MTU, has_tunnel=True)
    network.perform(Retire(B, with_reset=False))
    network.wait(90_000)
    assert hidden(network) == ("10.9.0.2",)
    network.perform(RemovePeers(A, (B,), False))
    assert hidden(network) == ()

"""Tests simulated user and operator actions: they run only when applicable, and behave like the real commands."""

from __future__ import annotations

import pytest

from core.effects import Answer, Ok
from core.events import CommandReceived, ContainerGone
from core.events import RemovePeers as RemoveCommand
from core.ipam.address_range import universe_of
from sim.actions import (
    AllocateAddresses,
    Attach,
    ClaimAddress,
    CutPower,
    ExitContainer,
    Expose,
    Hide,
    Kill,
    Relaunch,
    RemovePeers,
    ResetHost,
    Start,
)
from sim.expected.state import User, Violation
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

OTHER = "10.9.0.0/24"


def test_relaunch_changes_the_ip_range_and_can_restore_it() -> None:
    network = SimulatedNetwork(allow=("two-rings",))
    host = network.world.hosts[B]
    assert network.perform(Relaunch(B, OTHER)) == [True]
    assert host.config.universe == universe_of(OTHER)
    assert host.life == 3, "killed and started"
    assert network.perform(Relaunch(B)) == [True]
    assert host.config == network.run.scenario.configs()[B]


def test_relaunch_changes_the_seed_peers_of_the_ring() -> None:
    network = SimulatedNetwork(allow=("two-rings",))
    host = network.world.hosts[B]
    network.perform(Kill(B), Relaunch(B, ring="seed", among=(B,)))
    assert host.replica is not None
    assert host.config.seed.names == (host.config.peer,)


def test_relaunch_with_another_range_is_skipped_unless_two_rings_are_allowed() -> None:
    network = SimulatedNetwork()
    assert network.perform(Relaunch(B, OTHER), Relaunch(B)) == [False, True]


def test_container_exit_while_the_agent_is_down_is_reported_at_startup() -> None:
    network = SimulatedNetwork()
    network.perform(Attach(A, "web"))
    network.wait(1_000)
    network.perform(Kill(A))
    assert network.perform(ExitContainer(A, "web"), ExitContainer(A, "web")) == [True, False]
    assert network.perform(Start(A)) == [True]
    assert [event.container for event in network.events(A, ContainerGone)] == ["web"]


def test_exposed_address_is_restored_after_a_power_failure_and_removed_by_hide() -> None:
    network = SimulatedNetwork()
    host = network.world.hosts[A]
    assert network.perform(Hide(A), Expose(A, "192.168.7.1/24", masquerade=False), Expose(A)) == [False, True, False]
    network.wait(1_000)
    assert list(network.simulation.expected.replies[A]) == ["expose weave:expose: 192.168.7.1/24"]
    assert [item.cidr for item in host.kernel.exposed()] == ["192.168.7.1/24"]
    network.perform(CutPower(A))
    assert host.kernel.exposed() == ()
    network.perform(Start(A))
    network.wait(3_000)
    assert [item.cidr for item in host.kernel.exposed()] == ["192.168.7.1/24"]
    assert network.perform(Hide(A)) == [True]
    network.wait(1_000)
    assert host.kernel.exposed() == ()


def test_container_exit_fails_its_pending_attach_request() -> None:
    network = SimulatedNetwork()
    network.perform(Attach(A, "web"))
    assert network.perform(ExitContainer(A, "web")) == [True]
    network.wait(1_000)
    assert list(network.simulation.expected.replies[A]) == ["no attach web: web has exited"]
    assert network.perform(Attach(A, "web")) == [True], "the name is free"


def test_simulated_rmpeer_identifies_hosts_by_nickname() -> None:
    network = SimulatedNetwork(THREE)
    network.perform(CutPower(C))
    network.wait(60_000)
    assert network.perform(RemovePeers(A, (C,), False)) == [True]
    commands = [event.command for event in network.events(A, CommandReceived)]
    assert commands == [RemoveCommand(("c",), False)]


def test_containers_that_outlive_a_reset_lose_their_attachments_and_leases() -> None:
    network = SimulatedNetwork()
    network.perform(Attach(B, "db"), AllocateAddresses(B, ("name",)))
    network.wait(3_000)
    host = network.world.hosts[B]
    assert len(network.world.traffic.plugs(host)) == 1
    assert network.perform(ResetHost(B)) == [True]
    network.wait(5_000)
    assert host.replica is None
    assert "/run/netns/db" in host.netns
    network.perform(Start(B))
    network.wait(20_000)
    assert network.world.traffic.plugs(host) == ()
    assert host.replica.describe(host.clock.at(network.world.now_us)).attachments == ()  # type: ignore[union-attr]
    assert host.replica.allocator.held("name") == ()  # type: ignore[union-attr]


def test_claim_of_an_address_in_use_is_refused_and_its_user_is_dropped() -> None:
    network = SimulatedNetwork()
    assert network.perform(AllocateAddresses(A, ("c1",)))
    network.wait(1_000)
    address = network.simulation.expected.users[A]["c1"].addresses[0]
    assert network.perform(ClaimAddress(B, "c2", address)) == [True]
    network.wait(1_000)
    assert network.simulation.expected.refusals == {"claim-address": 1}
    assert "c2" not in network.simulation.expected.users[B]


def test_claimed_address_is_tracked_and_a_second_allocation_violates_i2() -> None:
    network = SimulatedNetwork()
    assert network.perform(ClaimAddress(B, "c1", "10.32.0.9")) == [True]
    network.wait(2_000)
    assert network.simulation.expected.users[B]["c1"].addresses == ("10.32.0.9",)
    with pytest.raises(Violation, match=r"I2: 10.32.0.9 was allocated to c2 on host 0, but c1 on host 1 has it"):
        fake_claim_response(network, "10.32.0.9")


def fake_claim_response(network: SimulatedNetwork, address: str) -> None:
    """Fake a successful response to a claim that no agent has seen."""
    expected = network.simulation.expected
    expected.users[A]["c2"] = User("c2", False)
    request = network.simulation.new_request(network.world.hosts[A], "c2", "claim-address", address)
    expected.answered(A, "a", Answer(request, Ok("")), ring=expected.ring_of(B, "c1", address), is_unaware=False)


@pytest.mark.parametrize("address", ["10.33.0.1", "nonsense", ""])
def test_claim_of_an_invalid_or_out_of_range_address_is_skipped(address: str) -> None:
    assert SimulatedNetwork().perform(ClaimAddress(B, "c1", address)) == [False]

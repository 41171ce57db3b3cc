"""Tests simulated operator commands: they run only when applicable, and behave like the real ones."""

from core.ipam.address_range import universe_of
from sim.actions import (
    AllocateAddresses,
    Attach,
    CutPower,
    Expose,
    Hide,
    Kill,
    Relaunch,
    ResetHost,
    Start,
)
from tests.unit.sim.watched import A, B, SimulatedNetwork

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

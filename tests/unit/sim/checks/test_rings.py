"""Tests that the simulator detects conflicting divisions of the IP range (rings).

If a scenario permits several rings, the simulator must detect any transfer of addresses between them.
"""

import pytest

from core.facts.keys import ring_key
from core.facts.types import RingClaim, put
from core.replica import Replica
from core.types import address_of
from sim.actions import AllocateAddresses
from sim.checks.rings import ring_of
from sim.expected.state import Violation
from sim.scenario import HostSpec
from tests.unit.sim.watched import A, B, SimulatedNetwork

TWO_RINGS = (HostSpec("a", (B,)), HostSpec("b", (A,), ring="seed", among=(B,)))


def test_several_rings_violate_i3_unless_the_scenario_allows_them() -> None:
    with pytest.raises(Violation, match="I3: there are several rings"):
        SimulatedNetwork(TWO_RINGS)
    SimulatedNetwork(TWO_RINGS, allow=("two-rings",)).settle()


def test_address_allocated_in_two_rings_is_tracked_as_a_conflict() -> None:
    network = SimulatedNetwork(TWO_RINGS, allow=("two-rings",))
    network.perform(AllocateAddresses(A, ("web",)), AllocateAddresses(B, ("db",)))
    network.wait(1_000)
    assert list(network.simulation.expected.shared) == ["10.32.0.1"]
    network.settle()


def test_grant_to_a_host_of_another_ring_violates_i3() -> None:
    network = SimulatedNetwork(TWO_RINGS, allow=("two-rings",))
    host, other = network.world.hosts[A], network.world.hosts[B]
    ring = ring_of(host)
    assert ring is not None
    assert isinstance(host.replica, Replica)
    lo = address_of("10.32.0.8")
    claim = RingClaim(lo, lo + 8, 0, 1, other.config.peer, 3, "given by mistake", 0)
    host.replica.allocator._context.write(put(ring_key(ring.ring_id, lo), claim))
    with pytest.raises(Violation, match=f"I3: {other.config.peer} owns .* which it never joined"):
        network.wait(20_000)


def test_ring_conflict_without_an_alarm_violates_i3(monkeypatch: pytest.MonkeyPatch) -> None:
    network = SimulatedNetwork(TWO_RINGS, allow=("two-rings",))
    network.wait(20_000)
    monkeypatch.setattr("core.ipam.ring.ring_membership.RingMembership.problems", lambda self: ())
    with pytest.raises(Violation, match=r"I3: b is in ring .*, a in .*, but a does not report it"):
        network.settle()

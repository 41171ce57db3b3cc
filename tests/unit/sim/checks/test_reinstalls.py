"""Tests that the simulator follows the renumbering of a container, and detects a forbidden one (invariant I20)."""

import pytest

from core.facts.causes import Cause, Mark, Reason
from core.facts.keys import address_key
from core.facts.types import AddressRecord, put
from core.types import address_of
from sim.actions import AllocateAddresses
from sim.checks.reinstalls import record_renumbering
from sim.expected.state import Violation
from tests.unit.sim.agents import commit_of
from tests.unit.sim.watched import A, SimulatedNetwork

NEW = address_of("10.32.0.77")
RENUMBERING = put(
    address_key("c1", NEW), AddressRecord(NEW, 24, Reason(Cause.ATTACH, (Mark.RENUMBERED,), "in place of 10.32.0.1"), 0)
)


def test_only_a_host_that_was_launched_without_peers_may_renumber() -> None:
    network = SimulatedNetwork(ring="consensus", default_init=True, kernels=False)
    network.perform(AllocateAddresses(A, ("c1",)))
    network.wait(5_000)
    first, second = network.world.hosts
    record_renumbering(network.simulation, first, commit_of(first, RENUMBERING))
    assert network.simulation.expected.users[A]["c1"].addresses == ("10.32.0.77",)
    with pytest.raises(Violation, match="I20: b was launched with peers, but renumbered"):
        record_renumbering(network.simulation, second, commit_of(second, RENUMBERING))

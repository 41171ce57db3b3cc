"""Tests that the simulator skips actions that are inapplicable or outside the guarantees that it checks."""

from __future__ import annotations

from sim.actions import Attach, Detach, Kill, ResetHost, Start, Wipe
from sim.faults.injection import end_faults
from tests.unit.sim.watched import ONE, THREE, A, B, C, Watched


def test_only_one_host_at_a_time_may_lose_its_journal() -> None:
    watched = Watched(THREE)
    assert watched.perform(ResetHost(B)) == [True]
    assert watched.perform(Wipe(C), ResetHost(C)) == [False, False], "the first is about to forget"
    watched.wait(10_000)
    assert watched.world.hosts[B].replica is None, "it has been reset"
    assert watched.perform(Wipe(C), Start(B)) == [False, True]
    watched.wait(30_000)
    assert watched.perform(Wipe(C)) == [True]


def test_inapplicable_actions_are_skipped_and_not_counted() -> None:
    watched = Watched(ONE)
    assert watched.perform(Start(A)) == [False], "it runs"
    assert watched.perform(Detach(A, "nobody")) == [False]
    assert watched.perform(Attach(A, "web")) == [True]
    assert watched.perform(Attach(A, "web")) == [False], "the name is taken"
    assert watched.perform(Kill(A)) == [True]
    assert watched.perform(Kill(A)) == [False], "it is down"
    assert watched.simulation.done == {"attach": 1, "kill": 1}


def test_stopped_hosts_are_started_when_the_fault_phase_ends() -> None:
    watched = Watched(ONE)
    watched.perform(Kill(A))
    end_faults(watched.simulation)
    assert watched.world.hosts[A].replica is not None

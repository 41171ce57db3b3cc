"""Tests that the simulator injects faults at the critical moments of an address grant or a peer removal."""

from __future__ import annotations

import random

from sim.actions import Action, CutPower, Kill, RemovePeers, Split, Start, Take
from sim.faults.generator import GeneratorContext, Schedule
from sim.faults.removals import find_donor, interrupt, removals
from tests.unit.sim.watched import THREE, A, B, C, Watched

LONELY_MS = 60_000
NAMES = tuple(f"c{number}" for number in range(80))


def context_of(watched: Watched, seed: int = 5) -> GeneratorContext:
    return GeneratorContext(watched.simulation, Schedule(), random.Random(seed))


def test_donor_is_found_only_while_its_grant_is_in_flight() -> None:
    watched = Watched(THREE, kernels=False, universe="10.32.0.0/25")
    assert find_donor(context_of(watched)) is None, "nobody has given anything"
    watched.perform(Take(A, NAMES))
    while find_donor(context_of(watched)) is None:
        watched.wait(1)
    found = find_donor(context_of(watched))
    assert found is not None
    assert (found[1].index, found[0].index in (B, C)) == (A, True)
    watched.wait(5_000)
    assert find_donor(context_of(watched)) is None, "it has been asserted"


def test_removal_generator_cuts_the_power_of_a_donor_during_a_grant() -> None:
    watched = Watched(THREE, kernels=False, universe="10.32.0.0/25")
    context = context_of(watched, 1)
    done = list(removals(context))
    assert not done, "it waits for a gift"
    watched.perform(Take(A, NAMES))
    while not any(isinstance(action, CutPower) for action in done):
        watched.wait((context.schedule.next_ms() or 0) - watched.now_ms)
        done += [action for action in context.schedule.take() if watched.simulation.apply(action)]
    assert next(action.host for action in done if isinstance(action, CutPower)) in (B, C)


def test_removal_is_interrupted_only_while_it_is_in_progress() -> None:
    kinds: dict[type[Action], None] = {}
    for seed in range(20):
        watched = Watched(THREE, kernels=False)
        watched.perform(CutPower(C))
        watched.wait(LONELY_MS)
        assert list(interrupt(context_of(watched, seed))) == []
        # The partitioned host cannot vote, so the removal stays in progress.
        watched.perform(Split((B,)), RemovePeers(A, (C,), False))
        kinds.update((type(action), None) for action in interrupt(context_of(watched, seed)))
    assert set(kinds) == {Split, Start, Kill, CutPower, RemovePeers}

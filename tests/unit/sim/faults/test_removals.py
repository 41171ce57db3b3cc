"""Tests that the simulator injects faults at the critical moments of an address grant or a peer removal."""

import random

from core.events import CommandReceived
from core.events import RemovePeers as RemoveCommand
from sim.actions import (
    Action,
    AllocateAddresses,
    CutPower,
    Kill,
    RemovePeers,
    Split,
    Start,
)
from sim.faults.generator import GeneratorContext, Schedule
from sim.faults.removals import find_donor, interrupt, removals
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

UNREACHABLE_MS = 60_000
NAMES = tuple(f"c{number}" for number in range(80))


def context_of(network: SimulatedNetwork, seed: int = 5) -> GeneratorContext:
    return GeneratorContext(network.simulation, Schedule(), random.Random(seed))


def test_donor_is_found_only_while_its_grant_is_in_flight() -> None:
    network = SimulatedNetwork(THREE, kernels=False, universe="10.32.0.0/25")
    assert find_donor(context_of(network)) is None, "no grant has been made yet"
    network.perform(AllocateAddresses(A, NAMES))
    while find_donor(context_of(network)) is None:
        network.wait(1)
    grant = find_donor(context_of(network))
    assert grant is not None
    assert (grant[1].index, grant[0].index in (B, C)) == (A, True)
    network.wait(5_000)
    assert find_donor(context_of(network)) is None, "the recipient has claimed the grant"


def test_removal_generator_cuts_the_power_of_a_donor_during_a_grant() -> None:
    network = SimulatedNetwork(THREE, kernels=False, universe="10.32.0.0/25")
    context = context_of(network, 1)
    applied = list(removals(context))
    assert not applied, "the generator waits for a grant"
    network.perform(AllocateAddresses(A, NAMES))
    while not any(isinstance(action, CutPower) for action in applied):
        network.wait((context.schedule.next_ms() or 0) - network.now_ms)
        applied += [action for action in context.schedule.take() if network.simulation.apply(action)]
    assert next(action.host for action in applied if isinstance(action, CutPower)) in (B, C)


def test_removal_is_interrupted_only_while_it_is_in_progress() -> None:
    kinds: dict[type[Action], None] = {}
    for seed in range(20):
        network = SimulatedNetwork(THREE, kernels=False)
        network.perform(CutPower(C))
        network.wait(UNREACHABLE_MS)
        assert list(interrupt(context_of(network, seed))) == []
        # The partitioned host cannot vote, so the removal stays in progress.
        network.perform(Split((B,)), RemovePeers(A, (C,), False))
        kinds.update((type(action), None) for action in interrupt(context_of(network, seed)))
    assert set(kinds) == {Split, Start, Kill, CutPower, RemovePeers}


def test_simulated_rmpeer_identifies_hosts_by_nickname() -> None:
    network = SimulatedNetwork(THREE)
    network.perform(CutPower(C))
    network.wait(60_000)
    assert network.perform(RemovePeers(A, (C,), False)) == [True]
    commands = [event.command for event in network.events(A, CommandReceived)]
    assert commands == [RemoveCommand(("c",), False)]

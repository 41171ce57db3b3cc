"""Tests that simulated agent, machine and clock faults act like real ones, and end with the fault phase."""

import re
from dataclasses import replace

import pytest

from core.events import LinkDown, Received, TimerFired
from sim.actions import (
    Action,
    AllocateAddresses,
    Attach,
    Clone,
    CrashBetweenEffects,
    Detach,
    DriftClock,
    HostIndex,
    Kill,
    MountReadOnly,
    Pause,
    SlowDisk,
    Start,
    StepClock,
    Wipe,
)
from sim.faults.machines import PAUSE_MAX_MS, STEP_MAX_MS
from sim.run import Run
from sim.scenario import Scenario, Step
from tests.unit.sim.faults.responses import responses
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

FINGERPRINT = re.compile(r"(?<=\]|=)[0-9a-f]{8,}")


def test_paused_agent_receives_its_queued_messages_and_timers_when_it_resumes() -> None:
    network = SimulatedNetwork()
    network.perform(Pause(B, 20_000), Attach(A, "web"), AllocateAddresses(B, ("x",)))
    network.clear_history()
    network.wait(19_900)
    assert not any(index == B for _, index, _, _ in network.history)
    network.wait(200)
    queued = [(at_ms, event) for at_ms, index, event, _ in network.history if index == B and at_ms == 21_000]
    kinds = {type(event) for _, event in queued}
    assert {Received, TimerFired} <= kinds, "messages and late timers"
    network.wait(5_000)
    assert network.are_equal()
    assert not network.events(A, LinkDown)


def test_long_pause_times_out_the_session_and_the_agent_reconnects() -> None:
    network = SimulatedNetwork()
    network.perform(Pause(B, 50_000))
    network.clear_history()
    network.wait(49_000)
    assert network.links(A) == 0
    network.wait(60_000)
    assert network.links(A) == network.links(B) == 1


def test_killing_a_paused_agent_discards_its_queued_requests() -> None:
    network = SimulatedNetwork()
    network.perform(Pause(B, 5_000), AllocateAddresses(B, ("x",)))
    network.wait(1_000)
    assert network.perform(Kill(B), Start(B)) == [True, True]
    network.clear_history()
    network.wait(10_000)
    assert responses(network, B) == []
    assert network.events(B, TimerFired)


def test_overlapping_pauses_end_when_the_longest_one_does() -> None:
    network = SimulatedNetwork()
    network.perform(Pause(B, 3_000), Pause(B, 1_000), AllocateAddresses(B, ("x",)))
    network.clear_history()
    network.wait(2_900)
    assert not any(index == B for _, index, _, _ in network.history)
    network.wait(200)
    assert any(index == B for _, index, _, _ in network.history)


def test_scheduled_crash_occurs_after_the_given_number_of_events_and_effects() -> None:
    network = SimulatedNetwork()
    network.perform(CrashBetweenEffects(A, 1, False, 2))
    network.clear_history()
    network.wait(20_000)
    acted = [effects for _, index, _, effects in network.history if index == A and effects]
    assert [len(effects) for effects in acted[2:]] == [1], "two events pass, and one effect of the third"
    assert network.world.hosts[A].replica is None


def test_crash_scheduled_for_a_stopped_host_occurs_during_its_startup() -> None:
    network = SimulatedNetwork()
    network.perform(Kill(A), CrashBetweenEffects(A, 0, True), Start(A))
    assert network.world.hosts[A].replica is None
    assert network.world.hosts[A].is_powered_off


def test_timer_frequency_follows_the_clock_drift() -> None:
    network = SimulatedNetwork()
    network.perform(DriftClock(A, 50_000), DriftClock(B, -50_000))
    network.clear_history()
    network.wait(200_000)
    beats = dict.fromkeys((A, B), 0)
    for _, index, event, _ in network.history:
        if event == TimerFired("mesh/heartbeat"):
            beats[HostIndex(index)] += 1
    assert (beats[A], beats[B]) == (21, 19)
    assert not network.events(A, LinkDown)


def test_no_timer_fires_early_when_its_clock_slows_down() -> None:
    network = SimulatedNetwork()
    network.wait(4_000)
    network.perform(DriftClock(A, -50_000))
    network.clear_history()
    network.wait(30_000)
    clock = network.world.hosts[A].clock
    first = next(
        at_ms for at_ms, index, event, _ in network.history if event == TimerFired("mesh/heartbeat") and index == A
    )
    assert clock.at(first * 1000 + 1000).mono_ms >= 10_000


def events_of(steps: tuple[Step, ...]) -> list[str]:
    """Run a scenario and return the trace of every host's events and effects.

    Fingerprints and digests are masked, because facts contain wall-clock timestamps for display.
    """
    run = Run(Scenario("9", THREE, "10.32.0.0/24", "consensus", 60_000, steps))
    lines: list[str] = []
    add = run.world.trace.add

    def keep(now_us: int, who: str, what: str) -> None:
        lines.append(f"{now_us} {who} {what}")
        add(now_us, who, what)

    run.world.trace.add = keep  # type: ignore[method-assign]
    report = run.play()
    assert not report.violation
    return [FINGERPRINT.sub("…", line) for line in lines if " stage " not in line]


def test_wall_clock_steps_do_not_affect_events_or_effects() -> None:
    base_steps = (
        Step(2_000, Attach(A, "web")),
        Step(5_000, Kill(B)),
        Step(6_000, Start(B)),
        Step(8_000, Attach(B, "db")),
        Step(9_000, Detach(A, "web")),
    )
    steps = [
        Step(at_ms, StepClock(HostIndex(at_ms % 3), by_ms))
        for at_ms, by_ms in (
            (1_000, STEP_MAX_MS),
            (4_001, -STEP_MAX_MS),
            (5_500, -7_200_000),
            (7_000, 86_400_000),
            (30_000, -1),
            (40_001, 1),
        )
    ]
    disturbed = tuple(sorted((*base_steps, *steps), key=lambda step: step.at_ms))
    assert events_of(disturbed) == events_of(base_steps)


@pytest.mark.parametrize(
    "action",
    [
        Pause(A, 0),
        SlowDisk(A, -1),
        StepClock(A, STEP_MAX_MS + 1),
        CrashBetweenEffects(A, -1, False),
        CrashBetweenEffects(A, 0, False, -1),
        Start(A),
        Wipe(A),
        Clone(B, A),
    ],
)
def test_invalid_or_inapplicable_machine_fault_is_skipped(action: Action) -> None:
    network = SimulatedNetwork()
    network.perform(Attach(A, "web"))
    assert network.perform(action) == [False]


def test_stopped_agent_cannot_be_paused_and_pause_length_is_capped() -> None:
    network = SimulatedNetwork()
    assert network.perform(Kill(A), Pause(A, 1_000), Pause(B, 10 * PAUSE_MAX_MS)) == [True, False, True]
    assert network.world.hosts[B].paused_until_us == network.world.now_us + PAUSE_MAX_MS * 1_000


def test_all_machine_faults_are_cleared_when_the_fault_phase_ends() -> None:
    network = SimulatedNetwork(THREE)
    for host in (A, B):
        network.perform(
            SlowDisk(host, 4_000), DriftClock(host, 50_000), CrashBetweenEffects(host, 2, True, 50), MountReadOnly(host)
        )
    network.perform(Pause(A, 100_000))
    begin_ms = network.now_ms
    network.settle()
    assert network.are_equal()
    assert network.now_ms - begin_ms < 50_000, "pauses end with the fault phase"


def test_cloned_host_has_the_peer_name_and_a_copy_of_the_disk_of_the_original() -> None:
    network = SimulatedNetwork((*THREE[:2], replace(THREE[2], starts=False)), core=(A, B))
    assert network.perform(Clone(B, C), Clone(C, A), Clone(C, A)) == [False, True, False]
    original, copy = network.world.hosts[A], network.world.hosts[C]
    assert copy.config == replace(original.config, nickname=copy.name)
    assert copy.disk.synced == original.disk.synced
    assert copy.disk.synced is not original.disk.synced

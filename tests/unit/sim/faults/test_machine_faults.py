"""Tests that simulated agent, machine, disk and clock faults act like real ones, and end with the fault phase."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from core.effects import Answer, Ok
from core.events import LinkDown, Persisted, PersistFailed, Received, TimerFired
from sim.actions import (
    Action,
    Attach,
    Clone,
    CutPower,
    Detach,
    Doom,
    DriftClock,
    HostIndex,
    Kill,
    LieAboutSync,
    MountReadOnly,
    MountWritable,
    Pause,
    SlowDisk,
    Start,
    StepClock,
    Take,
    Wipe,
)
from sim.faults.machines import PAUSE_MAX_MS, STEP_MAX_MS
from sim.run import Run
from sim.scenario import Scenario, Step
from tests.unit.sim.watched import THREE, A, B, C, Watched

FINGERPRINT = re.compile(r"(?<=\]|=)[0-9a-f]{8,}")


def answers(watched: Watched, host: HostIndex) -> list[tuple[int, str]]:
    """Return the time and text of each response that a host has sent."""
    return [
        (at_ms, effect.reply.text if isinstance(effect.reply, Ok) else effect.reply.why)
        for at_ms, index, _, effects in watched.told
        if index == host
        for effect in effects
        if isinstance(effect, Answer)
    ]


def test_paused_agent_receives_its_queued_messages_and_timers_when_it_resumes() -> None:
    watched = Watched()
    watched.perform(Pause(B, 20_000), Attach(A, "web"), Take(B, ("x",)))
    watched.forget()
    watched.wait(19_900)
    assert not any(index == B for _, index, _, _ in watched.told)
    watched.wait(200)
    told = [(at_ms, event) for at_ms, index, event, _ in watched.told if index == B and at_ms == 21_000]
    kinds = {type(event) for _, event in told}
    assert {Received, TimerFired} <= kinds, "messages and late timers"
    watched.wait(5_000)
    assert watched.are_equal()
    assert not watched.events(A, LinkDown)


def test_long_pause_times_out_the_session_and_the_agent_reconnects() -> None:
    watched = Watched()
    watched.perform(Pause(B, 50_000))
    watched.forget()
    watched.wait(49_000)
    assert watched.links(A) == 0
    watched.wait(60_000)
    assert watched.links(A) == watched.links(B) == 1


def test_killing_a_paused_agent_discards_its_queued_requests() -> None:
    watched = Watched()
    watched.perform(Pause(B, 5_000), Take(B, ("x",)))
    watched.wait(1_000)
    assert watched.perform(Kill(B), Start(B)) == [True, True]
    watched.forget()
    watched.wait(10_000)
    assert answers(watched, B) == []
    assert watched.events(B, TimerFired)


def test_overlapping_pauses_end_when_the_longest_one_does() -> None:
    watched = Watched()
    watched.perform(Pause(B, 3_000), Pause(B, 1_000), Take(B, ("x",)))
    watched.forget()
    watched.wait(2_900)
    assert not any(index == B for _, index, _, _ in watched.told)
    watched.wait(200)
    assert any(index == B for _, index, _, _ in watched.told)


def test_slow_disk_delays_and_batches_responses_without_closing_connections() -> None:
    watched = Watched()
    watched.perform(SlowDisk(A, 4_000))
    watched.forget()
    watched.perform(Take(A, ("x", "y", "z")))
    watched.wait(30_000)
    times = [at_ms for at_ms, _ in answers(watched, A)]
    assert len(times) == 3
    assert times[-1] > 1_200
    assert len(set(times)) < 3, "what waits goes into one transaction"
    assert not watched.events(A, LinkDown)


def test_read_only_disk_fails_commits_and_prevents_agent_startup() -> None:
    watched = Watched()
    watched.perform(MountReadOnly(A), Take(A, ("x",)))
    watched.wait(1_000)
    assert watched.events(A, PersistFailed)[0].reason == "attempt to write a readonly database"
    assert "readonly" in answers(watched, A)[0][1]
    assert watched.perform(Kill(A), Start(A), MountWritable(A), Start(A)) == [True, False, True, True]
    watched.settle()


def test_lying_fsync_fault_is_skipped_unless_the_scenario_allows_it() -> None:
    assert Watched().perform(LieAboutSync(A, True)) == [False]


def test_host_that_lost_writes_to_a_lying_fsync_converges_with_its_peers() -> None:
    lost = 0
    for seed in range(8):
        watched = Watched(THREE, seed=str(seed), allow=("lying-fsync",))
        watched.perform(LieAboutSync(B, True))
        for number in range(5):
            watched.perform(Take(B, (f"c{number}",)))
            watched.wait(300)
        before = watched.world.hosts[B].disk.synced.copy()
        assert len(watched.events(B, Persisted)) > 5
        watched.perform(CutPower(B))
        lost += watched.world.hosts[B].disk.synced != before
        watched.wait(100)
        assert watched.perform(Start(B)) == [True]
        watched.wait(30_000)
        watched.settle()
        assert watched.are_equal()
    assert lost > 4


def test_scheduled_crash_occurs_after_the_given_number_of_events_and_effects() -> None:
    watched = Watched()
    watched.perform(Doom(A, 1, False, 2))
    watched.forget()
    watched.wait(20_000)
    acted = [effects for _, index, _, effects in watched.told if index == A and effects]
    assert [len(effects) for effects in acted[2:]] == [1], "two events pass, and one effect of the third"
    assert watched.world.hosts[A].replica is None


def test_crash_scheduled_for_a_stopped_host_occurs_during_its_startup() -> None:
    watched = Watched()
    watched.perform(Kill(A), Doom(A, 0, True), Start(A))
    assert watched.world.hosts[A].replica is None
    assert watched.world.hosts[A].is_powered_off


def test_timer_frequency_follows_the_clock_drift() -> None:
    watched = Watched()
    watched.perform(DriftClock(A, 50_000), DriftClock(B, -50_000))
    watched.forget()
    watched.wait(200_000)
    beats = dict.fromkeys((A, B), 0)
    for _, index, event, _ in watched.told:
        if event == TimerFired("mesh/heartbeat"):
            beats[HostIndex(index)] += 1
    assert (beats[A], beats[B]) == (21, 19)
    assert not watched.events(A, LinkDown)


def test_no_timer_fires_early_when_its_clock_slows_down() -> None:
    watched = Watched()
    watched.wait(4_000)
    watched.perform(DriftClock(A, -50_000))
    watched.forget()
    watched.wait(30_000)
    clock = watched.world.hosts[A].clock
    first = next(
        at_ms for at_ms, index, event, _ in watched.told if event == TimerFired("mesh/heartbeat") and index == A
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
    story = (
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
    disturbed = tuple(sorted((*story, *steps), key=lambda step: step.at_ms))
    assert events_of(disturbed) == events_of(story)


@pytest.mark.parametrize(
    "action",
    [
        Pause(A, 0),
        SlowDisk(A, -1),
        StepClock(A, STEP_MAX_MS + 1),
        Doom(A, -1, False),
        Doom(A, 0, False, -1),
        Start(A),
        Wipe(A),
        Clone(B, A),
    ],
)
def test_invalid_or_inapplicable_machine_fault_is_skipped(action: Action) -> None:
    watched = Watched()
    watched.perform(Attach(A, "web"))
    assert watched.perform(action) == [False]


def test_stopped_agent_cannot_be_paused_and_pause_length_is_capped() -> None:
    watched = Watched()
    assert watched.perform(Kill(A), Pause(A, 1_000), Pause(B, 10 * PAUSE_MAX_MS)) == [True, False, True]
    assert watched.world.hosts[B].paused_until_us == watched.world.now_us + PAUSE_MAX_MS * 1_000


def test_all_machine_faults_are_cleared_when_the_fault_phase_ends() -> None:
    watched = Watched(THREE)
    for host in (A, B):
        watched.perform(SlowDisk(host, 4_000), DriftClock(host, 50_000), Doom(host, 2, True, 50), MountReadOnly(host))
    watched.perform(Pause(A, 100_000))
    begin_ms = watched.now_ms
    watched.settle()
    assert watched.are_equal()
    assert watched.now_ms - begin_ms < 50_000, "no pause outlives the trouble"


def test_cloned_host_has_the_peer_name_and_a_copy_of_the_disk_of_the_original() -> None:
    watched = Watched((*THREE[:2], replace(THREE[2], starts=False)), core=(A, B))
    assert watched.perform(Clone(B, C), Clone(C, A), Clone(C, A)) == [False, True, False]
    one, copy = watched.world.hosts[A], watched.world.hosts[C]
    assert copy.config == replace(one.config, nickname=copy.name)
    assert copy.disk.synced == one.disk.synced
    assert copy.disk.synced is not one.disk.synced

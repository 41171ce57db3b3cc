"""Tests the log of a simulation: the actions, requests, messages and writes that it records, and their outcomes."""

import pytest

from core.effects import Send
from core.events import Received, TimerFired
from core.protocol.messages import Digest
from sim.actions import Attach, CrashBetweenEffects, CutPower, Detach, Heal, HostIndex, Kill, Split, Start
from sim.explore.campaign import run_seed
from sim.generate import draw
from sim.report import recorder as narrator
from sim.report.recorder import RunRecorder, record_run
from sim.report.run_log import Asked, Began, DeliveryStatus, Ended, Operated, PathsCut, Performed, RunLog, Sent, Wrote
from sim.run import Run, play
from sim.scenario import HostSpec, Scenario, Step
from tests.unit.sim.stories import mixed_faults_log

A, B = HostIndex(0), HostIndex(1)
HOSTS = (HostSpec("a", ()), HostSpec("b", (A,)))
WRITTEN_MS = 510
"""The time at which an attach request from 500 ms has finished probing its address and writes to the journal."""


def log_of(*steps: Step) -> RunLog:
    return record_run(Scenario("5", HOSTS, "10.32.0.0/24", "seed", 6_000, steps))


def test_recording_a_run_does_not_change_its_result() -> None:
    for seed in (4, 17, 26):
        assert record_run(draw(seed), profile="all").report == run_seed(seed)


def test_log_entries_are_in_time_order_and_identify_their_hosts() -> None:
    log = log_of(Step(500, Attach(A, "web")), Step(1_000, Detach(A, "web")))
    times = [entry.at_us for entry in log.entries]
    assert times == sorted(times)
    assert log.names == ("a", "b")
    assert [item for item in log.entries if isinstance(item, Performed)] == [
        Performed(500_000, Attach(A, "web")),
        Performed(1_000_000, Detach(A, "web")),
    ]
    assert [item.host for item in log.entries if isinstance(item, Began)] == [0, 1]
    assert log.faults_end_us == 6_000_000 <= log.end_us
    assert not log.left_out


def test_request_is_logged_with_its_response_writes_and_kernel_operations() -> None:
    log = log_of(Step(500, Attach(A, "web")))
    [request] = [item for item in log.entries if isinstance(item, Asked) and item.at_us == 500_000]
    assert request.reply is not None
    assert request.done_us > request.at_us
    operations = [item for item in log.entries if isinstance(item, Operated) and item.host == 0]
    assert any(item.at_us > 500_000 and item.op.object.key == ("endpoint", "web", "ethwe") for item in operations)
    writes = [item for item in log.entries if isinstance(item, Wrote) and item.at_us >= 500_000]
    [write] = [item for item in writes if any(fact.key.startswith("ip/") for fact in item.facts)]
    assert (write.host, write.fate) == (0, DeliveryStatus.ARRIVED)
    assert {fact.key.split("/")[0] for fact in write.facts} == {"att", "dns", "ip"}


def test_messages_sent_during_a_partition_arrive_after_it_heals() -> None:
    log = log_of(Step(1_000, Split((B,))), Step(1_500, Attach(A, "web")), Step(3_000, Heal()))
    cuts = [item for item in log.entries if isinstance(item, PathsCut)]
    assert cuts == [PathsCut(1_000_000, ((0, 1), (1, 0))), PathsCut(3_000_000, ())]
    waiting = [item for item in log.entries if isinstance(item, Sent) and item.was_cut]
    assert waiting
    for item in waiting:
        assert item.fate is DeliveryStatus.ARRIVED
        assert item.at_us < 3_000_000 < item.done_us


def test_unhealed_partition_ends_with_the_fault_phase() -> None:
    cuts = [item for item in log_of(Step(1_000, Split((B,)))).entries if isinstance(item, PathsCut)]
    assert cuts[-1] == PathsCut(6_000_000, ())


def test_power_failure_loses_pending_writes_and_responses() -> None:
    log = log_of(
        Step(500, Attach(A, "web")), Step(WRITTEN_MS, CutPower(A)), Step(1_000, Kill(B)), Step(2_000, Start(A))
    )
    assert [item for item in log.entries if isinstance(item, Ended)] == [
        Ended(WRITTEN_MS * 1000, 0, True),
        Ended(1_000_000, 1, False),
    ]
    assert [item.host for item in log.entries if isinstance(item, Began)] == [0, 1, 0, 1]
    lost = [item for item in log.entries if isinstance(item, Wrote) and item.fate is DeliveryStatus.LOST]
    assert [(item.at_us, item.done_us) for item in lost] == [(WRITTEN_MS * 1000, WRITTEN_MS * 1000)]
    [request] = [item for item in log.entries if isinstance(item, Asked) and item.at_us == 500_000]
    assert request.reply is None


def test_effects_after_a_crash_point_are_not_logged() -> None:
    whole = log_of(Step(500, Attach(A, "web")))
    cut_short = log_of(Step(499, CrashBetweenEffects(A, 0, False)), Step(500, Attach(A, "web")))
    assert any(isinstance(item, Wrote) and item.at_us == WRITTEN_MS * 1000 for item in whole.entries)
    assert not any(isinstance(item, Wrote) and item.at_us == WRITTEN_MS * 1000 for item in cut_short.entries)


def test_messages_under_mixed_faults_are_logged_as_arrived_or_lost() -> None:
    log = mixed_faults_log()
    sent = [item for item in log.entries if isinstance(item, Sent)]
    assert all(item.at_us <= item.done_us for item in sent)
    fates = {item.fate for item in sent}
    assert {DeliveryStatus.ARRIVED, DeliveryStatus.LOST} <= fates


def test_log_over_its_limit_drops_old_entries_but_keeps_actions(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = Scenario("5", HOSTS, "10.32.0.0/24", "seed", 6_000, (Step(500, Attach(A, "web")),))
    before = record_run(scenario)
    monkeypatch.setattr(narrator, "RECENT_MAX", 20)
    log = record_run(scenario)
    assert log.left_out == len(before.entries) - len(log.entries) > 0
    assert sum(isinstance(item, Performed) for item in log.entries) == 1
    assert play(scenario).proof == log.report.proof


def test_message_is_logged_as_lost_if_a_later_one_arrives_first() -> None:
    run = Run(Scenario("5", HOSTS, "10.32.0.0/24", "seed", 6_000))
    recorder = RunRecorder(run)
    run.until(1_000)
    source, target = run.world.hosts
    [(link, (connection, _))] = source.links.items()
    first, second = Digest(1), Digest(2)
    recorder.applied(source, TimerFired("x"), (Send(link, first), Send(link, second)))
    recorder.applied(target, Received(connection.far_end(source.index).link, second), ())
    sent = {item.message: item.fate for item in recorder.log(run.play()).all(Sent)}
    assert (sent[first], sent[second]) == (DeliveryStatus.LOST, DeliveryStatus.ARRIVED)

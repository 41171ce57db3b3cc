"""Tests the contents of a simulation timeline before layout: host downtime, partitions and captioned events."""

from dataclasses import replace

import pytest

from sim.actions import AllocateAddresses, CrashBetweenEffects, Cut, CutPower, Heal, Kill, Split, Start
from sim.report.picture import drawing_model as model
from sim.report.picture.drawing_model import NETWORK, DrawingModel, LaneInterval, Outage, drawing_model_of
from sim.report.recorder import record_run
from sim.report.run_log import Performed, Sent
from sim.scenario import Scenario, Step
from tests.unit.sim.stories import HOSTS, PARTITIONED, A, B, C, mixed_faults_log, partition_log


def model_of(*steps: Step, hosts: int = 3) -> DrawingModel:
    return drawing_model_of(record_run(replace(PARTITIONED, hosts=HOSTS[:hosts], steps=steps)))


def cuts_of(drawing: DrawingModel) -> dict[int, list[str]]:
    lanes: dict[int, list[str]] = {}
    for cut in drawing.cuts:
        lanes.setdefault(cut.lane, []).append(cut.text)
    return lanes


def test_smaller_side_of_a_partition_is_drawn_as_isolated() -> None:
    drawing = model_of(Step(1_000, Split((A, B))), Step(2_000, Heal()))
    assert drawing.cuts == (
        LaneInterval(1_000_000, 2_000_000, NETWORK, "some paths are down"),
        LaneInterval(1_000_000, 2_000_000, C, "partitioned from ash, birch"),
    )


def test_partition_of_two_hosts_draws_both_as_isolated() -> None:
    assert cuts_of(model_of(Step(1_000, Split((A,))), hosts=2)) == {
        NETWORK: ["some paths are down"],
        A: ["partitioned from birch"],
        B: ["partitioned from ash"],
    }


def test_one_way_link_failure_is_labelled_with_its_direction() -> None:
    assert cuts_of(model_of(Step(1_000, Cut(A, B)))) == {
        NETWORK: ["some paths are down"],
        A: ["cannot send to birch"],
        B: ["cannot receive from ash"],
    }


def test_growing_link_failure_starts_a_new_labelled_interval() -> None:
    drawing = model_of(Step(1_000, Cut(A, C)), Step(1_500, Cut(B, C)), Step(2_000, Heal()))
    assert cuts_of(drawing)[C] == ["cannot receive from ash", "cannot receive from ash, birch"]
    assert [(cut.begin_us, cut.end_us) for cut in drawing.cuts if cut.lane == NETWORK] == [(1_000_000, 2_000_000)]


def test_downtime_lasts_from_a_crash_to_the_next_start() -> None:
    drawing = model_of(Step(1_000, Kill(B)), Step(1_500, CutPower(B)), Step(2_000, Start(B)), Step(3_000, CutPower(C)))
    assert drawing.downs == (
        LaneInterval(1_000_000, 1_500_000, B, "down", Outage.KILLED),
        LaneInterval(1_500_000, 2_000_000, B, "powered off", Outage.DARK),
        LaneInterval(3_000_000, 6_000_000, C, "powered off", Outage.DARK),
    )


def test_host_that_starts_late_is_shown_as_not_started_until_then() -> None:
    hosts = (HOSTS[0], replace(HOSTS[1], starts=False))
    log = record_run(Scenario("1", hosts, "10.32.0.0/24", "seed", 2_000, (Step(700, Start(B)),)))
    assert drawing_model_of(log).downs == (LaneInterval(0, 700_000, B, "not started", Outage.ABSENT),)


def captions(drawing: DrawingModel, lane: int) -> list[tuple[int, str, str]]:
    return [(flag.at_us // 1_000, flag.text, flag.style) for flag in drawing.flags if flag.lane == lane]


def test_scheduled_crash_gets_a_caption_when_it_occurs() -> None:
    drawing = model_of(
        Step(1_000, Kill(C)), Step(1_495, CrashBetweenEffects(B, 0, True)), Step(1_500, AllocateAddresses(B, ("x",)))
    )
    assert captions(drawing, B)[:3] == [
        (1_495, "power failure after 0 effects", "fault"),
        (1_500, "allocate x", "use"),
        (1_500, "loses power", "fault"),
    ]
    assert captions(drawing, C) == [(1_000, "kill", "fault")]


def test_end_of_the_fault_phase_and_the_verdict_have_captions() -> None:
    assert [flag.text for flag in drawing_model_of(partition_log()).flags][-2:] == ["faults end", "passed"]
    broken = replace(partition_log(), report=replace(partition_log().report, violation="I2: x"))
    assert [(flag.text, flag.style) for flag in drawing_model_of(broken).flags][-1] == ("I2 violated", "broken")


def test_event_times_are_sorted_unique_and_include_all_actions() -> None:
    drawing = drawing_model_of(partition_log())
    moments = drawing.moments()
    assert moments == sorted(dict.fromkeys(moments))
    assert {0, partition_log().faults_end_us, partition_log().end_us} <= set(moments)
    assert {item.at_us for item in partition_log().all(Performed)} <= set(moments)


def test_arrows_beyond_the_limit_are_merged_without_dropping_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    log = mixed_faults_log()
    whole = drawing_model_of(log)
    limit = len(whole.flights) * 2 // 3
    monkeypatch.setattr(model, "FLIGHTS_MAX", limit)
    part = whole.between(0, log.end_us)
    assert 0 < len(part.flights) <= limit
    message_count = sum(len(flight.messages) for flight in part.flights)
    assert message_count == sum(len(flight.messages) for flight in whole.flights), "messages are merged, not dropped"
    assert len(log.all(Sent)) > message_count

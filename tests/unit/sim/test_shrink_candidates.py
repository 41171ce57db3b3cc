"""Tests that the candidates for shrinking a scenario are valid, with no references to removed hosts or containers."""

from dataclasses import replace
from typing import Any

import pytest

from sim.actions import (
    AllocateAddresses,
    Attach,
    CrashBetweenEffects,
    Cut,
    DeleteKernelObject,
    Detach,
    Heal,
    HostIndex,
    Kill,
    RemovePeers,
    Split,
    StepClock,
)
from sim.scenario import HostSpec, Scenario, Step
from sim.scenario_file import check, dump, load
from sim.shrink_candidates import (
    containers_of,
    is_consistent,
    renamed,
    simpler,
    with_one_host_for_two,
    without_containers,
    without_host,
)

A, B, C = HostIndex(0), HostIndex(1), HostIndex(2)
SCENARIO = Scenario(
    seed="1",
    hosts=(HostSpec("a"), HostSpec("b", (A,)), HostSpec("c", (A, B))),
    universe="10.32.0.0/24",
    ring="seed",
    until_ms=1000,
    steps=(
        Step(1, Cut(A, B)),
        Step(2, Cut(B, C)),
        Step(3, Split((A, B))),
        Step(4, Kill(C)),
        Step(5, RemovePeers(A, (B, C), False)),
        Step(6, Heal()),
    ),
    walls=((A, B), (A, C), (C, B)),
    core=(B, C),
)


def test_removing_a_host_drops_its_references_and_renumbers_the_others() -> None:
    candidate = without_host(SCENARIO, B)
    check(candidate)
    assert candidate == replace(
        SCENARIO,
        hosts=(HostSpec("a"), HostSpec("c", (A,))),
        steps=(
            Step(3, Split((A,))),
            Step(4, Kill(B)),
            Step(5, RemovePeers(A, (B,), False)),
            Step(6, Heal()),
        ),
        walls=((A, B),),
        core=(B,),
    )


@pytest.mark.parametrize("index", range(3))
def test_scenario_with_a_host_removed_round_trips(index: int) -> None:
    candidate = without_host(SCENARIO, index)
    assert load(dump(candidate)) == candidate


def test_merging_two_hosts_redirects_all_references_to_the_remaining_one() -> None:
    candidate = with_one_host_for_two(SCENARIO, C, A)
    check(candidate)
    assert candidate == replace(
        SCENARIO,
        hosts=(HostSpec("a"), HostSpec("b", (A,))),
        steps=(
            Step(1, Cut(A, B)),
            Step(2, Cut(B, A)),
            Step(3, Split((A, B))),
            Step(4, Kill(A)),
            Step(5, RemovePeers(A, (B, A), False)),
            Step(6, Heal()),
        ),
        walls=((A, B), (A, A), (A, B)),
        core=(B, A),
    )


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, False),
        ({"walls": ()}, True),
        ({"walls": (), "core": ()}, True),
        ({"walls": ((A, C),), "core": ()}, True),
        ({"walls": ((A, C), (C, B)), "core": ()}, False),
        ({"walls": (), "core": (A,)}, True),
        ({"walls": (), "hosts": (HostSpec("a"), HostSpec("b"), HostSpec("c", (A,)))}, False),
        ({"walls": (), "core": (), "hosts": (HostSpec("a"), HostSpec("b"), HostSpec("c", (A, B)))}, True),
        ({"walls": (), "hosts": (HostSpec("a"), HostSpec("b", behind_nat=True), HostSpec("c", (B,)))}, False),
        ({"walls": (), "hosts": (HostSpec("a"), HostSpec("b", (C,), behind_nat=True), HostSpec("c"))}, True),
    ],
)
def test_scenario_is_consistent_only_if_its_core_hosts_can_connect(changes: dict[str, Any], expected: bool) -> None:
    assert is_consistent(replace(SCENARIO, **changes)) is expected


STEPS = (
    Step(1, Attach(A, "c7")),
    Step(2, AllocateAddresses(A, ("c8", "c9"))),
    Step(3, DeleteKernelObject(A, "endpoint c7 ethwe")),
    Step(4, Detach(A, "c7")),
    Step(5, AllocateAddresses(A, ("c9",))),
    Step(6, Kill(A)),
)


def test_container_names_are_collected_from_the_steps() -> None:
    assert containers_of(replace(SCENARIO, steps=STEPS)) == ("c7", "c8", "c9")


def test_removing_a_container_removes_it_from_all_steps() -> None:
    scenario = replace(SCENARIO, steps=STEPS)
    assert without_containers(scenario, ["c7"]).steps == (STEPS[1], STEPS[4], STEPS[5])
    assert without_containers(scenario, ["c9"]).steps == (
        *STEPS[:1],
        Step(2, AllocateAddresses(A, ("c8",))),
        *STEPS[2:4],
        STEPS[5],
    )
    assert without_containers(scenario, ["c7", "c8", "c9"]).steps == (STEPS[5],)


def test_renaming_a_container_updates_every_string_field() -> None:
    names = {"c7": "c1", "c9": "c2"}
    assert renamed(AllocateAddresses(A, ("c8", "c9")), names) == AllocateAddresses(A, ("c8", "c2"))
    assert renamed(DeleteKernelObject(A, "endpoint c7 ethwe"), names) == DeleteKernelObject(A, "endpoint c1 ethwe")
    assert renamed(Kill(A), names) == Kill(A)


@pytest.mark.parametrize(
    ("record", "skipped", "expected"),
    [
        (Kill(A), (), []),
        (Kill(C), (), [{"host": A}, {"host": B}]),
        (CrashBetweenEffects(A, 12, True), (), [{"gap": 0}, {"gap": 1}, {"gap": 6}, {"gap": 10}, {"power": False}]),
        (CrashBetweenEffects(A, 1, False), (), [{"gap": 0}]),
        (StepClock(A, -25), (), [{"by_ms": 0}, {"by_ms": -1}, {"by_ms": -12}, {"by_ms": -20}]),
        (Split((A, C)), (), [{"side": (C,)}, {"side": (A,)}]),
        (HostSpec("a", (B,), "none"), ("nickname",), [{"targets": ()}, {"targets": ()}, {"universe": ""}]),
        (HostSpec("a", (B,), "none", False), ("nickname", "targets", "universe"), [{"starts": True}]),
    ],
)
def test_each_field_yields_its_simpler_candidate_values(
    record: Any, skipped: tuple[str, ...], expected: list[dict[str, Any]]
) -> None:
    assert list(simpler(record, skipped)) == expected

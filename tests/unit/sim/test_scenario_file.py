"""Tests writing and parsing simulator scenario files, including errors that give the location of a mistake."""

import json
from typing import Any

import pytest

from sim.action import field_types, step_name
from sim.actions import ACTIONS, AllocateAddresses, Cut, Relaunch, Split
from sim.scenario import Expectation, HostSpec, Scenario, Step
from sim.scenario_file import ScenarioError, dump, load
from tests.unit.sim.watched import A, B

SCENARIO = Scenario(
    seed="7",
    hosts=(HostSpec("a", (B,)), HostSpec("b", (A,), starts=False, ring="seed", among=(B,))),
    universe="10.32.0.0/24",
    ring="seed",
    until_ms=1000,
    steps=(
        Step(5, Cut(A, B)),
        Step(6, Split((A,))),
        Step(6, AllocateAddresses(B, ("x", "y"))),
        Step(7, Relaunch(B, "10.9.0.0/24", "consensus", (A, B))),
    ),
    walls=((A, B),),
    core=(A,),
    allow=("false-death",),
    title="a story",
    expect=(Expectation(7, (A, B), "state", "ready"), Expectation(9, (B,), "alarms", "… no …", never=True)),
)


def test_scenario_round_trips_through_its_file_format() -> None:
    assert load(dump(SCENARIO)) == SCENARIO


def test_scenario_without_steps_round_trips() -> None:
    quiet = Scenario("1", (HostSpec("a"),), "10.32.0.0/24", "consensus", 0)
    assert load(dump(quiet)) == quiet


def file_with(**changes: Any) -> str:
    return json.dumps({**json.loads(dump(SCENARIO)), **changes})


def first_step(**changes: Any) -> str:
    step = {"at_ms": 5, "do": "cut", "source": 0, "target": 1, **changes}
    return file_with(steps=[{name: value for name, value in step.items() if value is not None}])


def expecting(*more: dict[str, Any], **changes: Any) -> str:
    first = {"at_ms": 10, "part": "state", "hosts": [0], "shows": "", **changes}
    return file_with(expect=[first, *more])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{", "not JSON"),
        ("[]", "expected an object"),
        (file_with(format=0), "field 'format': this version reads format 1, found 0"),
        (file_with(hosts=[]), "field 'hosts'"),
        (file_with(hosts=3), "field 'hosts': expected a list, found 3"),
        (file_with(hosts=[{"nickname": 5}]), r"field 'hosts\[0\].nickname': expected a string, found 5"),
        (file_with(hosts=[{"targets": []}]), r"field 'hosts\[0\].nickname': missing"),
        (file_with(colour="red"), "field 'colour': unknown"),
        (file_with(universe="10.32.0.1/24"), "field 'universe': invalid subnet"),
        (file_with(ring="votes"), "field 'ring': expected one of consensus, seed, observer, found 'votes'"),
        (file_with(ring=""), "field 'ring': expected one of consensus"),
        (file_with(until_ms=True), "field 'until_ms': expected an integer, found true"),
        (
            file_with(hosts=[{"nickname": "a", "release": "old"}] * 2),
            r"field 'hosts\[0\].release': expected 'next' or ''",
        ),
        (first_step(do="upgrade", source=None, target=None, host=0, release="x"), r"field 'steps\[0\].release'"),
        (file_with(walls=[[0]]), r"field 'walls\[0\]': expected 2 items, found 1"),
        (file_with(walls=[[0, 9]]), r"field 'walls\[0\]': expected a host from 0 to 1 .*, found 9"),
        (file_with(core=[2]), r"field 'core\[0\]': expected a host from 0 to 1 .*, found 2"),
        (file_with(allow=["magic"]), "field 'allow': expected some of"),
        (file_with(hosts=[{"nickname": "a", "ring": "votes"}]), r"field 'hosts\[0\].ring': expected one of consensus"),
        (
            file_with(hosts=[{"nickname": "a"}, {"nickname": "b", "among": [7]}]),
            r"field 'hosts\[1\].among\[0\]': expected a host from 0 to 1",
        ),
        (first_step(do="relaunch", host=0, universe="10.9.0.1/24", source=None, target=None), r"steps\[0\].universe'"),
        (expecting(part="mood"), r"field 'expect\[0\].part': expected one of alarms, .*found 'mood'"),
        (expecting(hosts=[2]), r"field 'expect\[0\].hosts\[0\]': expected a host from 0 to 1 .*, found 2"),
        (
            expecting({"at_ms": 9, "part": "state", "hosts": [], "shows": ""}),
            r"expect\[1\].at_ms': 9 is earlier than the previous time, 10",
        ),
        (first_step(do="fly"), r"field 'steps\[0\].do': expected one of add-name, allocate-addresses"),
        (first_step(at_ms=-1), r"field 'steps\[0\].at_ms': expected a non-negative integer, found -1"),
        (first_step(target=None), r"field 'steps\[0\].target': missing"),
        (first_step(target=2), r"field 'steps\[0\].target': expected a host from 0 to 1 .*, found 2"),
        (first_step(target="z"), r"field 'steps\[0\].target': expected a host .* or a nickname .*, found 'z'"),
        (
            file_with(steps=[{"at_ms": 9, "do": "heal"}, {"at_ms": 8, "do": "heal"}]),
            r"steps\[1\].at_ms': 8 is earlier than the previous time, 9",
        ),
    ],
)
def test_invalid_scenario_is_rejected_with_the_field_and_reason(text: str, message: str) -> None:
    with pytest.raises(ScenarioError, match=message):
        load(text)


RELEASED_NAMES = [
    "answer-yesterday",
    "claim-again",
    "clear-away",
    "clog",
    "disturb",
    "doom",
    "empty-disk",
    "end-container",
    "end-sleeve",
    "expel",
    "forget-idle",
    "give-back",
    "intrude",
    "kernel-trouble",
    "leave-behind",
    "lie-about-sync",
    "lose",
    "lose-object",
    "mute-kernel",
    "restart-names",
    "sever",
    "sicken",
    "squat",
    "take",
    "unmute-kernel",
    "unplug",
]
"""The names that version 0.10.0 wrote for the steps that have another one today."""


@pytest.mark.parametrize("name", RELEASED_NAMES)
def test_former_name_of_a_step_is_read_and_the_current_one_is_written(name: str) -> None:
    kind = ACTIONS[name]
    samples = {int: 0, bool: True, str: "word"}
    values = {key: samples.get(getattr(hint, "__supertype__", hint), []) for key, hint in field_types(kind).items()}
    scenario = load(file_with(steps=[{"at_ms": 0, "do": name, **values}]))
    assert f'"do": "{step_name(kind)}"' in dump(scenario)
    assert step_name(kind) != name
    assert load(dump(scenario)) == scenario

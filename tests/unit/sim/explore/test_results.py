"""Tests serializing and parsing the result of one simulated seed, including errors for invalid input."""

import json
from dataclasses import asdict
from typing import Any

import pytest

from sim.explore.results import ResultError, find, line_of, result_of
from sim.scenario_file import load
from tests.unit.sim.explore.results import GOOD, bad

CRASH = 'crash: Traceback (most recent call last):\n  File "core/x.py", line 3, in f\n    g()\nKeyError: 7\n'


def test_result_round_trips_through_a_single_json_line() -> None:
    assert result_of(line_of(GOOD)) == GOOD
    assert "\n" not in line_of(bad(1, CRASH))


def line_with(**changes: Any) -> str:
    record = {**asdict(GOOD), **changes}
    return json.dumps({name: value for name, value in record.items() if value is not None})


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("", "not JSON"),
        ('{"seed": 1', "not JSON"),
        ("[1]", "expected an object"),
        (line_with(seed="1"), "field 'seed': expected a number"),
        (line_with(seed=True), "field 'seed': expected a number"),
        (line_with(proof=None), "field 'proof': missing"),
        (line_with(violation=0), "field 'violation': expected a string"),
        (line_with(marks=[]), "field 'marks': expected an object of numbers"),
        (line_with(actions={"cut": "often"}), "field 'actions': expected an object of numbers"),
        (line_with(colour="red"), "field 'colour': unknown"),
    ],
)
def test_invalid_result_line_is_rejected_with_the_reason(line: str, message: str) -> None:
    with pytest.raises(ResultError, match=message):
        result_of(line)


def test_invariant_and_one_line_headline_are_extracted_from_a_violation() -> None:
    assert bad(1).invariant == "I2"
    assert bad(1, CRASH).invariant == "crash"
    assert bad(1, CRASH).headline == "crash: KeyError: 7"
    assert bad(1, "I8: a\n  b").headline == "I8: a b"


def test_scenario_of_a_passing_seed_is_not_kept() -> None:
    finding = find(0, "all")
    assert finding.result.seed == 0
    assert finding.result.events
    assert finding.scenario == ""


def test_scenario_of_a_failing_seed_is_kept() -> None:
    def broken(*_: object) -> Any:
        raise RuntimeError("planted")

    finding = find(3, "all", broken)
    assert finding.result.headline == "crash: RuntimeError: planted"
    assert load(finding.scenario).seed == "3"

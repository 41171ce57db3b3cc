"""Tests the checks of a scenario's expected output: a mismatch is a violation that quotes the actual output."""

import pytest

from sim.actions import AllocateAddresses, Kill
from sim.checks.expectations import check_expectation, lines_of
from sim.expected.state import Violation
from sim.run import play
from sim.scenario import PARTS, Expectation, HostSpec, Scenario, Step
from tests.unit.sim.watched import A, B, SimulatedNetwork

SCENARIO = Scenario(
    "1", (HostSpec("a"),), "10.32.0.0/24", "seed", 9_000, (Step(2_000, AllocateAddresses(A, ("web",))),)
)


@pytest.mark.parametrize(
    ("pattern", "lines", "is_met"),
    [
        ("ready", ("idle", "ready"), True),
        ("ready", ("not ready",), False),
        ("… removed …", ("h1 removed h2 on Monday",), True),
        ("... removed ...", ("h1 removed h2 on Monday",), True),
        ("web.weave.local....", ("web.weave.local. 10.32.0.1",), True),
        ("h1…h2…", ("h2 after h1",), False),
        ("a.c", ("abc",), False),
        ("first…last", ("first\nlast",), True),
        ("", (), True),
        ("", ("anything",), False),
    ],
)
def test_expectation_matches_whole_lines_with_ellipsis_as_a_wildcard(
    pattern: str, lines: tuple[str, ...], is_met: bool
) -> None:
    assert Expectation(0, (A,), "state", pattern).is_met_by(lines) is is_met
    assert Expectation(0, (A,), "state", pattern, never=True).is_met_by(lines) is not is_met


def test_every_status_section_can_be_read_by_an_expectation() -> None:
    network = SimulatedNetwork()
    network.perform(AllocateAddresses(A, ("web",)))
    network.wait(1_000)
    host = network.world.hosts[A]
    shown = {part: lines_of(network.simulation, host, part) for part in PARTS}
    assert shown["answers"] == ("take web: 10.32.0.1/24",)
    assert shown["held"] == ("web 10.32.0.1/24",)
    assert shown["owners"] == ("a 128", "b 128")
    assert shown["state"] == ("ready",)
    assert shown["terminations"] == ("0",)
    assert shown["connections"][0].startswith("b established ")
    network.perform(Kill(A))
    assert lines_of(network.simulation, host, "state") == ()
    assert lines_of(network.simulation, host, "answers") == ("take web: 10.32.0.1/24",)


def test_unmet_expectation_reports_the_expected_and_actual_output() -> None:
    network = SimulatedNetwork()
    check_expectation(network.simulation, Expectation(0, (A, B), "state", "ready"))
    with pytest.raises(Violation, match="a should show 'idle' among its state, and shows 'ready'"):
        check_expectation(network.simulation, Expectation(0, (A,), "state", "idle"))
    with pytest.raises(Violation, match="a must not show 'r…' among its state"):
        check_expectation(network.simulation, Expectation(0, (A,), "state", "r…", never=True))


@pytest.mark.parametrize(("at_ms", "shown"), [(2_000, ""), (8_000, "web …"), (9_000, "web …")])
def test_expectations_are_checked_during_a_scenario_and_at_its_end(at_ms: int, shown: str) -> None:
    seen, unseen = Expectation(at_ms, (A,), "held", shown), Expectation(at_ms, (A,), "held", shown, never=True)
    assert play(with_expectation(seen)).violation == ""
    assert play(with_expectation(unseen)).violation.startswith("story: ")


def with_expectation(expectation: Expectation) -> Scenario:
    return Scenario(
        SCENARIO.seed,
        SCENARIO.hosts,
        SCENARIO.universe,
        SCENARIO.ring,
        SCENARIO.until_ms,
        SCENARIO.steps,
        expect=(expectation,),
    )

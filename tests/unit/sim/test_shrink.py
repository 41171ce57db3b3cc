"""Tests that shrinking reduces a failing scenario to its essential steps, preserves the violation, and terminates."""

from dataclasses import replace

import pytest

from sim.actions import AllocateAddresses, Attach, CutPower, Heal, HostIndex, Kill, Split, StepClock
from sim.scenario import Expectation, HostSpec, Scenario, Step
from sim.scenario_file import check
from sim.shrink import NoViolationError, Shrunk, Symptom, kind_of, shrink
from sim.shrink_candidates import is_consistent

HOSTS = tuple(HostSpec(f"host{index}", tuple(HostIndex(other) for other in range(index))) for index in range(5))
NOISE = [
    Step(at_ms, action)
    for at_ms in range(37, 9_000, 37)
    for action in (Attach(HostIndex(at_ms % 5), f"c{at_ms}"), Split((HostIndex(0), HostIndex(3))), Heal())
]
ESSENTIAL_STEPS = (
    Step(1_003, Kill(HostIndex(3))),
    Step(4_111, AllocateAddresses(HostIndex(3), tuple(f"c{index}" for index in range(900, 940)))),
    Step(7_777, StepClock(HostIndex(1), -3_599_999)),
)
SCENARIO = Scenario(
    seed="1",
    hosts=HOSTS,
    universe="10.32.0.0/24",
    ring="consensus",
    until_ms=60_000,
    steps=tuple(sorted((*NOISE, *ESSENTIAL_STEPS), key=lambda step: step.at_ms)),
    walls=((HostIndex(0), HostIndex(4)),),
    core=(HostIndex(0), HostIndex(1), HostIndex(2)),
)


class Oracle:
    """Reports I2 if a host is killed and later allocates an address, and then any clock is set back."""

    def __init__(self) -> None:
        self.candidates: list[Scenario] = []

    def __call__(self, scenario: Scenario) -> str:
        check(scenario)
        self.candidates.append(scenario)
        killed: dict[int, None] = {}
        has_taken = False
        for step in scenario.steps:
            if isinstance(step.action, Kill):
                killed[step.action.host] = None
            elif isinstance(step.action, AllocateAddresses):
                has_taken = has_taken or (step.action.host in killed and bool(step.action.idents))
            elif isinstance(step.action, StepClock) and step.action.by_ms < 0 and has_taken:
                return "I2: twice"
        return "I8: something else" if not killed else ""


def test_shrinking_leaves_only_the_essential_hosts_and_steps() -> None:
    oracle = Oracle()
    shrunk = shrink(SCENARIO, oracle)
    assert shrunk.is_smallest
    assert shrunk.violation == "I2: twice"
    assert shrunk.runs == len(oracle.candidates) < 1_000
    assert len(set(oracle.candidates)) == len(oracle.candidates), "no candidate is run twice"
    index = HostIndex(0)
    assert shrunk.scenario == Scenario(
        seed="1",
        hosts=(HostSpec("h0"),),
        universe="10.32.0.0/24",
        ring="seed",
        until_ms=1,
        steps=(Step(0, Kill(index)), Step(0, AllocateAddresses(index, ("c1",))), Step(0, StepClock(index, -1))),
    )


def test_expectations_are_removed_before_anything_else() -> None:
    expectations = (Expectation(1, (HostIndex(0),), "state", "ready"),)
    candidates: list[Scenario] = []

    def fails(scenario: Scenario) -> str:
        candidates.append(scenario)
        return "I2: twice" if not scenario.expect or scenario == candidates[0] else "story: hides it"

    shrunk = shrink(replace(SCENARIO, expect=expectations), fails).scenario
    assert candidates[1] == SCENARIO
    assert shrunk.steps == ()


def test_scenario_that_fails_only_an_expectation_is_not_shrunk() -> None:
    with pytest.raises(NoViolationError, match="no invariant is violated; only an entry of its 'expect' list fails"):
        shrink(SCENARIO, lambda _: "story: at 7 ms a should show 'x'")


def test_shrinking_a_minimal_scenario_changes_nothing() -> None:
    shrunk = shrink(SCENARIO, Oracle()).scenario
    assert shrink(shrunk, Oracle()).scenario == shrunk


def test_shrinking_preserves_step_order_and_required_delays() -> None:
    def is_slow(scenario: Scenario) -> str:
        times_ms = [step.at_ms for step in scenario.steps if isinstance(step.action, Kill)]
        return "I1: slow" if len(times_ms) == 2 and times_ms[1] - times_ms[0] >= 1_500 else ""

    steps = (Step(3_333, Kill(HostIndex(0))), Step(8_888, Heal()), Step(9_999, Kill(HostIndex(1))))
    shrunk = shrink(replace(SCENARIO, steps=steps), is_slow).scenario
    assert [type(step.action) for step in shrunk.steps] == [Kill, Kill]
    assert shrunk.steps[0].at_ms == 0
    assert 1_500 <= shrunk.steps[1].at_ms <= 1_600, "the delay is close to the minimum"


def test_candidate_that_violates_a_different_invariant_is_rejected() -> None:
    shrunk = shrink(SCENARIO, Oracle())
    assert kind_of(shrunk.violation) == "I2", "though I8 would be smaller"


def test_candidate_that_violates_the_same_invariant_in_another_way_is_rejected() -> None:
    def judge(scenario: Scenario) -> str:
        name, kills = scenario.hosts[0].nickname, sum(isinstance(step.action, Kill) for step in scenario.steps)
        return f"I8: {name} has no route; " + (f"{name} still waits for 7 s" if kills else "a link is down")

    def only_waits(scenario: Scenario) -> str:
        return "I8: " + judge(scenario).partition("; ")[2] if len(scenario.steps) > 1 else judge(scenario)

    shrunk = shrink(replace(SCENARIO, steps=(Step(1_000, Kill(HostIndex(0))), Step(2_000, Heal()))), only_waits)
    assert [type(step.action) for step in shrunk.scenario.steps] == [Kill]
    assert "h0 still waits" in shrunk.violation, "the hosts are renamed, and further problems may appear"


def test_symptom_ignores_host_names_that_are_ordinary_words() -> None:
    scenario = Scenario("1", (HostSpec("vps"), HostSpec("home")), "10.32.0.0/24", "seed", 0)
    assert Symptom.of("I8: vps has no route", scenario) == Symptom.of("I8: home has no route", scenario)


def test_allowances_are_kept() -> None:
    assert shrink(replace(SCENARIO, allow=("two-rings",)), Oracle()).scenario.allow == ("two-rings",)


def test_shrinking_a_passing_scenario_raises_an_error() -> None:
    with pytest.raises(NoViolationError):
        shrink(SCENARIO, lambda _: "")


@pytest.mark.parametrize("runs_max", [1, 2, 20])
def test_shrinking_stops_at_the_run_limit(runs_max: int) -> None:
    oracle = Oracle()
    shrunk = shrink(SCENARIO, oracle, runs_max=runs_max)
    assert shrunk.runs == len(oracle.candidates) == runs_max
    assert not shrunk.is_smallest
    assert oracle(shrunk.scenario) == "I2: twice"


def test_interrupted_shrinking_returns_the_best_scenario_so_far() -> None:
    seen: list[Shrunk] = []

    def interrupt_at_third(shrunk: Shrunk) -> None:
        seen.append(shrunk)
        if len(seen) == 3:
            raise KeyboardInterrupt

    shrunk = shrink(SCENARIO, Oracle(), watch=interrupt_at_third)
    assert shrunk.scenario == seen[-1].scenario
    assert not shrunk.is_smallest
    assert Oracle()(shrunk.scenario)


def test_progress_callback_sees_the_step_count_decrease() -> None:
    counts: list[int] = []
    shrink(SCENARIO, Oracle(), watch=lambda shrunk: counts.append(len(shrunk.scenario.steps)))
    assert counts == sorted(counts, reverse=True)
    assert counts[-1] == 3


def test_shrinking_never_disconnects_hosts_that_must_converge() -> None:
    def is_split(scenario: Scenario) -> str:
        """Also fails for scenarios in which the hosts cannot possibly connect."""
        return "" if is_consistent(scenario) and len(scenario.hosts) < 3 else "I8: they do not meet"

    shrunk = shrink(replace(SCENARIO, walls=(), core=()), is_split).scenario
    assert len(shrunk.hosts) == 3
    assert is_consistent(shrunk)


def crash(function: str, error: str) -> str:
    return (
        f'crash: Traceback:\n  File "sim/run.py", line 1, in play\n  File "core/x.py", line 9, in {function}\n{error}\n'
    )


@pytest.mark.parametrize(
    ("one", "other", "are_same"),
    [
        ("I2: a", "I2: b", True),
        ("I2: a", "I3: a", False),
        (crash("f", "KeyError: 7"), crash("f", "KeyError: 8"), True),
        (crash("f", "KeyError: 7"), crash("g", "KeyError: 7"), False),
        (crash("f", "KeyError: 7"), crash("f", "AssertionError: 7"), False),
    ],
)
def test_violations_are_compared_by_invariant_and_crashes_by_location_and_type(
    one: str, other: str, are_same: bool
) -> None:
    assert (kind_of(one) == kind_of(other)) is are_same


def test_power_failure_steps_are_shrunk_like_other_steps() -> None:
    def is_powered_off(scenario: Scenario) -> str:
        return "I1: dark" if any(isinstance(step.action, CutPower) for step in scenario.steps) else ""

    steps = (*SCENARIO.steps, Step(9_500, CutPower(HostIndex(4))))
    shrunk = shrink(replace(SCENARIO, steps=steps), is_powered_off).scenario
    assert shrunk.steps == (Step(0, CutPower(HostIndex(0))),)

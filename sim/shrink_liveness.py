"""Shrinks a scenario that fails by never converging as quickly as any other.

Each failing run of such a scenario waits for the whole deadline of convergence. The search therefore uses a short one,
and only its result is confirmed with the real one. `weave sim shrink` and the search for mutants call this module.
"""

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import replace

from sim.run import Run, checked
from sim.scenario import Scenario
from sim.shrink import RUNS_MAX, Shrunk, Symptom, shrink

QUICK_SETTLE_US = 90_000_000
"""Enough for held links and most dials. A candidate that converges later only seems to fail, until it is confirmed."""
LIVENESS = ("I8", "I49", "I50", "I52", "I53")
"""The invariants that a run violates by missing the deadline."""

Judge = Callable[[Scenario, int | None], str]
"""Runs a scenario with a deadline in microseconds, or None for the real one, and returns its violation."""


def violation_of(scenario: Scenario, settle_us: int | None) -> str:
    """Run a scenario, and return its violation; empty if it passes. Raises: ScenarioError."""
    run = Run(checked(scenario))
    run.settle_us = settle_us or run.settle_us
    return run.play().violation


def shrink_failure(
    scenario: Scenario,
    judge: Judge = violation_of,
    *,
    runs_max: int = RUNS_MAX,
    watch: Callable[[Shrunk], None] = lambda shrunk: None,
) -> Shrunk:
    """Return what `shrink` would. The result fails with the real deadline. Raises: NoViolationError."""
    violations: dict[Scenario, str] = {}

    def really(candidate: Scenario) -> str:
        if candidate not in violations:
            violations[candidate] = judge(candidate, None)
        return violations[candidate]

    def quickly(candidate: Scenario) -> str:
        return violations.get(candidate) or judge(candidate, QUICK_SETTLE_US)

    scenario = replace(scenario, may_skip=True)
    symptom = Symptom.of(really(scenario), scenario)

    def recurs(candidate: Scenario) -> bool:
        return symptom.recurs_in(Symptom.of(really(candidate), candidate))

    if symptom.kind not in LIVENESS:
        return shrink(scenario, really, runs_max=runs_max, watch=watch)
    improvements = [scenario]

    def note(shrunk: Shrunk) -> None:
        improvements.append(shrunk.scenario)
        watch(shrunk)

    small = shrink(scenario, quickly, runs_max=runs_max, watch=note)
    if recurs(small.scenario):
        return replace(small, violation=really(small.scenario))
    # The search has strayed to a network that is merely slow. It resumes from a scenario that really fails.
    strayed = bisect_left(improvements, True, key=lambda candidate: not recurs(candidate))
    rest = shrink(improvements[strayed - 1], really, runs_max=runs_max - small.runs, watch=watch)
    return replace(rest, runs=small.runs + rest.runs)

"""Simulates a crash of the agent, or of its machine, between every two side effects in a small scenario."""

import multiprocessing
import os
from unittest.mock import patch

import pytest

from core.persistence.pending_writes import PendingWrites
from sim.actions import AllocateAddresses, Attach, Detach, ExitContainer, HostIndex, ReleaseAddresses
from sim.crash_points import crash_points, effect_counts
from sim.run import Report, play
from sim.scenario import HostSpec, Scenario, Step

pytestmark = pytest.mark.system
A, B = HostIndex(0), HostIndex(1)
SCENARIO = Scenario(
    seed="5",
    hosts=(HostSpec("a"), HostSpec("b", (A,))),
    # Each host gets four addresses, so one of them has to request more from the other.
    universe="10.32.0.0/29",
    ring="consensus",
    until_ms=3_000,
    steps=(
        Step(300, Attach(A, "one")),
        Step(600, AllocateAddresses(B, ("x", "y"))),
        Step(700, Attach(B, "two")),
        Step(800, Attach(B, "three")),
        Step(900, Detach(A, "one")),
        Step(1_000, ReleaseAddresses(B, ("x",))),
        Step(1_200, ExitContainer(B, "two")),
        Step(1_300, Attach(A, "four")),
    ),
)
WORKERS = os.cpu_count() or 1


@pytest.mark.system
@pytest.mark.parametrize("host", [A, pytest.param(B, marks=pytest.mark.nightly("a further variant"))])
def test_no_crash_between_two_effects_violates_an_invariant(host: HostIndex) -> None:
    cases = list(crash_points(SCENARIO, host))
    assert len(cases) > 200
    del cases[host::2]  # Only half of the cases run for each host; the other host covers the other half.
    with multiprocessing.get_context("spawn").Pool(WORKERS) as pool:
        reports: list[Report] = pool.map(play, cases, chunksize=10)
    violations = [f"{report.scenario.title}: {report.violation}" for report in reports if report.violation]
    assert not violations, "\n".join(violations)
    assert all(report.actions["doom"] == 1 for report in reports)
    crashes = [report.actions.get("start", 0) - 1 for report in reports]
    assert sum(crashes) > 0.8 * len(cases), "an agent that crashes late is restarted only when the fault phase ends"


def test_every_crash_point_yields_two_distinct_scenarios() -> None:
    counts = effect_counts(SCENARIO, A)
    assert counts[0] > 3, "agent startup produces several effects"
    cases = list(crash_points(SCENARIO, A))
    assert len(cases) == 2 * sum(count + 1 for count in counts)
    assert len({case.title for case in cases}) == len(cases)


def test_crash_point_scenario_replays_with_the_same_trace_hash() -> None:
    case = list(crash_points(SCENARIO, B))[40]
    report = play(case)
    assert play(report.scenario).proof == report.proof


@pytest.mark.nightly("it tests the check itself")
def test_crash_points_detect_a_response_sent_before_its_write_is_durable() -> None:
    def release_early(self: PendingWrites) -> None:
        while self._waiting:
            self._context.emit(self._waiting.popleft()[1])

    with patch.object(PendingWrites, "_release", release_early):
        cases = list(crash_points(SCENARIO, B))
        # Neighbouring crash points tend to fail together, so strides find one sooner.
        assert any(play(case).violation for first in range(5) for case in cases[first::5])

"""Tests the text that describes the outcome of a simulation: success, a violated invariant, or a crash."""

from dataclasses import replace

from sim.report.result_text import SENTENCE_SIZE_MAX, invariant_description, result_text_of
from sim.report.run_log import RunLog
from sim.world.names import peer_name
from tests.unit.sim.stories import partition_log


def ended(violation: str) -> RunLog:
    return replace(partition_log(), report=replace(partition_log().report, violation=violation), end_us=4_511_000)


def test_violation_is_reported_with_its_invariant_time_and_description() -> None:
    verdict = result_text_of(ended(f"I3: ash gave 10.32.0.1, which belongs to {peer_name(1)}"))
    assert not verdict.is_kept
    assert verdict.short == "I3 violated"
    assert verdict.headline == "Invariant I3 was violated at 4.511 s"
    assert verdict.sentence == "ash gave 10.32.0.1, which belongs to birch"
    assert verdict.promise == invariant_description("I3")


def test_every_checked_invariant_has_a_one_line_description() -> None:
    for number in (f"I{number}" for number in range(1, 21) if number != 10):
        assert len(invariant_description(number)) > 20
        assert "\n" not in invariant_description(number)
    assert invariant_description("I99") == ""


def test_crash_is_reported_with_the_last_line_of_its_traceback() -> None:
    verdict = result_text_of(ended("crash: Traceback (most recent call last):\n  File x\nAssertionError: no\n"))
    assert verdict.headline == "The simulated agent failed at 4.511 s"
    assert verdict.sentence == "AssertionError: no"


def test_long_violation_text_is_truncated_and_unknown_text_is_kept() -> None:
    assert len(result_text_of(ended("I1: " + "x" * 5_000)).sentence) == SENTENCE_SIZE_MAX
    assert result_text_of(ended("something else: y")).sentence == "something else: y"


def test_passing_run_reports_its_convergence_time() -> None:
    verdict = result_text_of(partition_log())
    assert verdict.is_kept
    assert verdict.headline == f"All invariants hold; converged in {partition_log().report.recovery_ms / 1000:.1f} s"
    assert verdict.sentence == ""

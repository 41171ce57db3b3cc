"""A job that fails is logged once, raises an alarm and is retried with backoff; the alarm clears on recovery."""

import asyncio

import pytest

from adapters.shared import jobs
from adapters.shared.jobs import JobFailures, keep_running, report_failure
from tests.support.problems import problem_text
from tests.unit.adapters.shared.failing_jobs import run, until


def test_failing_job_is_logged_once_and_retried_with_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    delays_s: list[float] = []

    async def sleep(delay_s: float) -> None:
        delays_s.append(delay_s)

    async def job() -> None:
        if len(delays_s) < 7:
            raise TypeError(f"line\nnumber {len(delays_s)}")

    async def test(failures: JobFailures) -> None:
        await keep_running("the check", job)
        assert problem_text(failures).startswith(r"the check failed unexpectedly: TypeError: 'line\nnumber 6'")

    monkeypatch.setattr(asyncio, "sleep", sleep)
    (line,) = run(test)
    assert "Traceback" in line
    assert line.endswith(" in job")
    assert delays_s == [1, 2, 4, 8, 16, 30, 30]


def test_alarm_clears_on_recovery_and_a_relapse_repeats_no_traceback(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(failures: JobFailures) -> None:
        for _ in range(2):
            report_failure("the check", KeyError("odd"))
            assert problem_text(failures)
            await until(lambda: not problem_text(failures))

    monkeypatch.setattr(jobs, "RECOVERY_S", 0.001)
    log = run(test)
    assert ["Traceback" in line for line in log] == [True, False, False, False]
    assert log[1] == "INFO resolved: the check no longer fails"


def test_os_error_raises_an_alarm_only_if_it_recurs() -> None:
    async def test(failures: JobFailures) -> None:
        report_failure("the check", OSError("no such device"))
        assert not problem_text(failures)
        report_failure("the check", OSError("no such device"))
        assert problem_text(failures) == "the check failed, and is being retried: no such device"

    assert not any("Traceback" in line for line in run(test))

"""A job that fails is logged once, raises an alarm and is retried with backoff; the alarm clears on recovery."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from adapters.agent.children.docker_process import DockerProcess
from adapters.agent.children.handover import PROXY, PersistentProcess
from adapters.agent.watchers.kernel_watch import KernelWatch
from adapters.shared import jobs
from adapters.shared.children.asyncio_service import HelperService
from adapters.shared.children.control_socket import Setup
from adapters.shared.jobs import JobFailures, keep_running, report_failure
from core.events import Event, KernelChanged
from core.kernel.scope import HOST_SCOPE, Part
from tests.support.timeouts import UNIT_TIMEOUT_S


def run(test: Callable[[JobFailures], Awaitable[None]]) -> list[str]:
    """Run a test and return the log."""
    log: list[str] = []

    async def main() -> None:
        failures = JobFailures(lambda level, text: log.append(f"{level} {text}"))
        asyncio.get_running_loop().set_exception_handler(failures.handle)
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            await test(failures)

    asyncio.run(main())
    return log


async def until(condition: Callable[[], object]) -> None:
    while not condition():
        await asyncio.sleep(0.001)


def test_failing_job_is_logged_once_and_retried_with_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    delays_s: list[float] = []

    async def sleep(delay_s: float) -> None:
        delays_s.append(delay_s)

    async def job() -> None:
        if len(delays_s) < 7:
            raise TypeError(f"line\nnumber {len(delays_s)}")

    async def test(failures: JobFailures) -> None:
        await keep_running("the check", job)
        assert failures.alarm().startswith(r"the check failed unexpectedly: TypeError: 'line\nnumber 6'")

    monkeypatch.setattr(asyncio, "sleep", sleep)
    (line,) = run(test)
    assert "Traceback" in line
    assert line.endswith(" in job")
    assert delays_s == [1, 2, 4, 8, 16, 30, 30]


def test_alarm_clears_on_recovery_and_a_relapse_repeats_no_traceback(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(failures: JobFailures) -> None:
        for _ in range(2):
            report_failure("the check", KeyError("odd"))
            assert failures.alarm()
            await until(lambda: not failures.alarm())

    monkeypatch.setattr(jobs, "RECOVERY_S", 0.001)
    log = run(test)
    assert ["Traceback" in line for line in log] == [True, False, False, False]
    assert log[1] == "INFO resolved: the check no longer fails"


def test_os_error_raises_an_alarm_only_if_it_recurs() -> None:
    async def test(failures: JobFailures) -> None:
        report_failure("the check", OSError("no such device"))
        assert not failures.alarm()
        report_failure("the check", OSError("no such device"))
        assert failures.alarm() == "the check failed, and is being retried: no such device"

    assert not any("Traceback" in line for line in run(test))


def test_failed_read_of_kernel_notifications_causes_a_full_dump(monkeypatch: pytest.MonkeyPatch) -> None:
    reader, writer = socket.socketpair()
    events: list[Event] = []

    class Monitor:
        fileno, close = reader.fileno, reader.close

        def read(self) -> Part:
            if not events:
                raise IndexError("truncated message")
            reader.recv(1)
            return HOST_SCOPE

    async def test(failures: JobFailures) -> None:
        watch = KernelWatch(Monitor(), events.append)
        running = asyncio.create_task(keep_running(watch.job, watch.run))
        writer.send(b"x")
        await until(lambda: len(events) == 2)
        running.cancel()
        assert "IndexError" in failures.alarm()

    monkeypatch.setattr(jobs, "RETRY_MIN_S", 0.001)
    with reader, writer:
        run(test)
    assert events == [KernelChanged(), KernelChanged(HOST_SCOPE)]


def test_alarm_of_a_helper_process_reaches_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(_: JobFailures) -> None:
        part = DockerProcess(PersistentProcess(PROXY, (), tmp_path, alone_s=1), "the Docker proxy", print)
        following = asyncio.create_task(part._follow(agent))
        service = HelperService(helper, Setup(str(tmp_path / "proxy"), "", 60), dict)
        service.report_job_failures(print)
        report_failure("watching Docker", KeyError("Id"), 0.2)
        service.begin()
        await until(part.alarm)
        assert part.alarm().startswith("in the Docker proxy, watching Docker failed unexpectedly: KeyError")
        await until(lambda: not part.alarm())
        service.set_alarm("two\nlines")
        await until(lambda: part.alarm() == "in the Docker proxy, two lines")
        following.cancel()
        service.close()

    monkeypatch.setattr(jobs, "RECOVERY_S", 1.0)
    agent, helper = socket.socketpair()
    with agent, helper:
        run(test)

"""Tests that no change is missed when the kernel's notifications cannot be read."""

import asyncio
import socket

import pytest

from adapters.agent.watchers.kernel_watch import KernelWatch
from adapters.shared import jobs
from adapters.shared.jobs import JobFailures, keep_running
from core.events import Event, KernelChanged
from core.kernel.scope import HOST_SCOPE, Part
from tests.support.problems import problem_text
from tests.unit.adapters.shared.failing_jobs import run, until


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
        assert "IndexError" in problem_text(failures)

    monkeypatch.setattr(jobs, "RETRY_MIN_S", 0.001)
    with reader, writer:
        run(test)
    assert events == [KernelChanged(), KernelChanged(HOST_SCOPE)]

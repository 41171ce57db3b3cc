"""Tests that expensive requests share their work, and that their queue is bounded."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import threading
import time

import pytest

from adapters.agent.http.request_scheduling import REST, BackgroundWork, Busy, Shared
from tests.support.timeouts import UNIT_TIMEOUT_S


def test_concurrent_requests_share_one_read_and_reads_are_rate_limited() -> None:
    readings: list[int] = []

    async def read() -> int:
        readings.append(len(readings))
        # Simulate the time that the status of a large network takes.
        time.sleep(0.01)
        return readings[-1]

    async def run() -> None:
        shared = Shared(read)
        assert await asyncio.gather(*[shared.get() for _ in range(100)]) == [0] * 100
        begin_s = time.monotonic()
        assert await shared.get() == 1, "a read from before the request is not reused"
        assert time.monotonic() - begin_s > 0.01 * REST * 0.9

    asyncio.run(run())


def test_cancelled_caller_does_not_cancel_the_computation_of_the_others() -> None:
    async def test() -> None:
        has_begun, may_finish = asyncio.Event(), asyncio.Event()

        async def read() -> str:
            has_begun.set()
            await may_finish.wait()
            return "status"

        shared = Shared(read)
        first, second = (asyncio.create_task(shared.get()) for _ in range(2))
        await has_begun.wait()
        first.cancel()
        may_finish.set()
        assert await second == "status"

    asyncio.run(test())


def test_full_queue_refuses_work_until_a_job_has_finished() -> None:
    async def test() -> None:
        may_finish = threading.Event()
        with contextlib.closing(BackgroundWork("test", waiting_max=1)) as worker:
            first = asyncio.create_task(worker.run(lambda: may_finish.wait(UNIT_TIMEOUT_S)))
            await asyncio.sleep(0)
            with pytest.raises(Busy, match="limit 1"):
                await worker.run(int)
            may_finish.set()
            await first
            assert await worker.run(sys.getswitchinterval) < interval_s

    interval_s = sys.getswitchinterval()
    asyncio.run(test())
    assert sys.getswitchinterval() == interval_s, "the interval is short only during background work"


def test_value_is_reused_until_it_expires() -> None:
    now_s = [0.0]

    async def read_clock() -> float:
        return now_s[0]

    async def scenario() -> None:
        shared = Shared(read_clock, lambda: now_s[0], reuse_s=1.0)
        for now_s[0], expected in ((5.0, 5.0), (5.9, 5.0), (6.0, 6.0)):
            assert await shared.get() == expected

    asyncio.run(scenario())

"""Tests that expensive requests share their work, and that their queue is bounded."""

import asyncio
import contextlib
import sys
import threading
import time
from unittest.mock import AsyncMock

import pytest

from adapters.agent.http.request_scheduling import REST, BackgroundWork, Busy, Shared, ViewQueue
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


def test_callers_of_one_view_share_its_computation_and_the_queue_rests_after_it() -> None:
    cost_s, snapshot = 0.01, AsyncMock(side_effect=("first", "second"))

    def compute(state: object) -> tuple[object, float]:
        until_s = time.thread_time() + cost_s
        while time.thread_time() < until_s:
            pass
        return state, time.monotonic()

    async def test() -> None:
        with contextlib.closing(ViewQueue("test", snapshot, is_limited=True)) as queue:
            ((state, end_s),) = set(await asyncio.gather(*(queue.run("status", compute) for _ in range(100))))
            next_state, begin_s = await queue.run("other", lambda state: (state, time.monotonic()))
        assert (state, next_state) == ("first", "second")
        assert begin_s - end_s > cost_s * REST * 0.9

    asyncio.run(test())


def test_view_is_dropped_only_when_all_its_callers_have_left() -> None:
    async def test() -> None:
        may_start, computed = asyncio.Event(), list[str]()
        with contextlib.closing(ViewQueue("test", may_start.wait, is_limited=True)) as queue:
            running, abandoned, impatient, patient = (
                asyncio.create_task(queue.run(key, lambda _, key=key: computed.append(key))) for key in "abcc"
            )
            await asyncio.sleep(0)
            abandoned.cancel()
            impatient.cancel()
            may_start.set()
            await asyncio.gather(running, patient)
        assert computed == ["a", "c"]

    asyncio.run(test())

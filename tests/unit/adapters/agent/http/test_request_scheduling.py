"""Tests that expensive requests share their work, and that their queue is bounded."""

from __future__ import annotations

import asyncio
import time

from adapters.agent.http.request_scheduling import REST, Shared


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

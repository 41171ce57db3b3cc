"""Tests that reads of the kernel's counters are shared, and do not wait for a busy kernel thread."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.kernel import kernel_access
from adapters.agent.kernel.kernel_access import KernelAccess
from core.health.drop_counters import Counters
from tests.unit.adapters.agent.http.served import FakeBackend
from tests.unit.adapters.agent.loop_harness import run


def test_concurrent_requests_share_one_read_of_the_counters() -> None:
    async def test() -> None:
        readings = (Counters({"loop": count}) for count in range(9))
        driver: Any = SimpleNamespace(counters=lambda: next(readings))
        access = KernelAccess(FakeBackend(), driver)
        assert await asyncio.gather(*(access.counters() for _ in range(3))) == [Counters({"loop": 0})] * 3
        assert await access.counters() == Counters({"loop": 1})

    run(test)


def test_busy_kernel_thread_yields_no_figures_instead_of_blocking_the_status(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        loop: Any = SimpleNamespace(run_on_kernel_thread=lambda _: asyncio.Future())
        access = KernelAccess(loop, FakeBackend())
        assert "waiting for other kernel operations" in (await access.counters()).problem
        assert await access.traffic([1]) == {}

    monkeypatch.setattr(kernel_access, "TIMEOUT_S", 0)
    run(test)

"""Tests that the thread that reads kernel state logs and retries a failed read, and propagates only bugs."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable

import pytest

from adapters.agent.kernel import kernel_thread
from adapters.agent.kernel.kernel_thread import KernelThread
from core.events import Event, KernelDumped
from core.kernel.objects import Done, Identity, KernelObject, Op, OpResult
from core.kernel.scope import HOST_SCOPE, Part
from core.types import ShortId
from tests.support.timeouts import UNIT_TIMEOUT_S

HELD = (Identity(ShortId(7)),)


class Kernel:
    """A fake kernel whose first reads raise the given errors."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)
        self.looks = 0

    def observe(self) -> tuple[KernelObject, ...]:
        self.looks += 1
        if self.errors:
            raise self.errors.pop(0)
        return HELD

    def observe_scope(self, part: Part) -> tuple[KernelObject, ...]:
        return self.observe() if part else ()

    def execute(self, op: Op) -> OpResult:
        return Done()

    def catch_up(self) -> None:
        pass

    def announce(self, mac: str, addresses: tuple[str, ...]) -> None:
        pass

    def close(self) -> None:
        pass


def outcome_of(kernel: Kernel, act: Callable[[KernelThread], None]) -> tuple[Event | BaseException, list[str]]:
    """Return the first event or exception that the thread reports, and the messages that it logged before."""
    said: list[str] = []

    async def test() -> Event | BaseException:
        told: asyncio.Future[Event | BaseException] = asyncio.get_running_loop().create_future()
        thread = KernelThread(
            kernel,
            report=told.set_result,
            fail=lambda error, _: told.set_result(error),
            note=lambda level, text: said.append(f"{level} {text}"),
        )
        try:
            act(thread)
            async with asyncio.timeout(UNIT_TIMEOUT_S):
                return await told
        finally:
            thread.close()

    return asyncio.run(test()), said


def test_failed_kernel_read_is_logged_and_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kernel_thread, "RETRY_MIN_S", 0.001)
    kernel = Kernel(*(OSError(errno.EMFILE, "too many open files") for _ in range(3)))
    told, said = outcome_of(kernel, lambda thread: thread.observe())
    assert told == KernelDumped(HELD)
    assert kernel.looks == 4
    assert len(said) == 3
    assert "WARN cannot read kernel state" in said[0]
    assert "too many open files" in said[0]


def test_partial_kernel_dump_is_reported_with_its_scope() -> None:
    told, _ = outcome_of(Kernel(), lambda thread: thread.observe(HOST_SCOPE))
    assert told == KernelDumped(HELD, HOST_SCOPE)


def test_unexpected_exception_is_propagated_without_a_retry() -> None:
    kernel = Kernel(AssertionError("a bug"))
    told, said = outcome_of(kernel, lambda thread: thread.observe())
    assert isinstance(told, AssertionError)
    assert said == []
    assert kernel.looks == 1

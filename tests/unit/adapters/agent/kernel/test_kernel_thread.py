"""Tests that the thread that reads kernel state logs and retries a failed read, and propagates only bugs."""

import asyncio
import errno
from collections.abc import Callable
from types import SimpleNamespace

import pytest

from adapters.agent.kernel import kernel_thread
from adapters.agent.kernel.kernel_thread import KernelThread
from core.events import Event, KernelDumped
from core.kernel.objects import Done, Identity, KernelObject, Op, OpResult, Verb
from core.kernel.scope import HOST_SCOPE, Part
from core.types import ShortId
from tests.support.timeouts import UNIT_TIMEOUT_S

OBJECTS = (Identity(ShortId(7)),)


class Kernel:
    """A fake kernel whose first reads raise the given errors."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)
        self.reads = 0

    def observe(self) -> tuple[KernelObject, ...]:
        self.reads += 1
        if self.errors:
            raise self.errors.pop(0)
        return OBJECTS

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


def outcome_of(kernel: Kernel, action: Callable[[KernelThread], None]) -> tuple[Event | BaseException, list[str]]:
    """Return the first event or exception that the thread reports, and the messages that it logged before."""
    log: list[str] = []

    async def test() -> Event | BaseException:
        outcome: asyncio.Future[Event | BaseException] = asyncio.get_running_loop().create_future()
        thread = KernelThread(
            kernel,
            report=outcome.set_result,
            fail=lambda error, _: outcome.set_result(error),
            log=lambda level, text: log.append(f"{level} {text}"),
        )
        try:
            action(thread)
            async with asyncio.timeout(UNIT_TIMEOUT_S):
                return await outcome
        finally:
            thread.close()

    return asyncio.run(test()), log


def test_failed_kernel_read_is_logged_and_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kernel_thread, "RETRY_MIN_S", 0.001)
    kernel = Kernel(*(OSError(errno.EMFILE, "too many open files") for _ in range(3)))
    outcome, log = outcome_of(kernel, lambda thread: thread.observe())
    assert outcome == KernelDumped(OBJECTS)
    assert kernel.reads == 4
    assert len(log) == 3
    assert "WARN cannot read kernel state" in log[0]
    assert "too many open files" in log[0]


def test_dumps_that_keep_failing_are_an_alarm_until_one_succeeds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kernel_thread, "RETRY_MIN_S", 0.001)
    threads: list[KernelThread] = []
    alarms_at_each_read: list[list[str]] = []

    class WatchedKernel(Kernel):
        def observe(self) -> tuple[KernelObject, ...]:
            alarms_at_each_read.append([problem.result for problem in threads[0].problems()])
            return super().observe()

    def observe(thread: KernelThread) -> None:
        threads.append(thread)
        thread.observe()

    outcome_of(WatchedKernel(*(OSError(errno.EMFILE, "too many open files") for _ in range(6))), observe)
    assert alarms_at_each_read == [[]] * 6 + [["cannot read kernel state: too many open files"]]
    assert not list(threads[0].problems())


def test_partial_kernel_dump_is_reported_with_its_scope() -> None:
    outcome, _ = outcome_of(Kernel(), lambda thread: thread.observe(HOST_SCOPE))
    assert outcome == KernelDumped(OBJECTS, HOST_SCOPE)


def test_failed_assertion_is_propagated_without_a_retry() -> None:
    kernel = Kernel(AssertionError("a bug"))
    outcome, log = outcome_of(kernel, lambda thread: thread.observe())
    assert isinstance(outcome, AssertionError)
    assert log == []
    assert kernel.reads == 1


def test_read_that_fails_unexpectedly_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kernel_thread, "RETRY_MIN_S", 0.001)
    outcome, _ = outcome_of(Kernel(AttributeError("a foreign rule")), lambda thread: thread.observe())
    assert outcome == KernelDumped(OBJECTS)


def test_call_that_does_not_return_is_an_alarm_until_it_does(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kernel_thread, "STUCK_S", 0.0)
    threads: list[KernelThread] = []
    alarms: list[str] = []

    class BlockedKernel(Kernel):
        def observe(self) -> tuple[KernelObject, ...]:
            alarms.extend(problem.result for problem in threads[0].problems())
            return super().observe()

    outcome_of(BlockedKernel(), lambda thread: (threads.append(thread), thread.observe())[1])
    assert alarms == ["cannot read kernel state: an operation has been blocked for over 0 s"]
    assert list(threads[0].problems()) == []


def test_long_batch_that_makes_progress_is_no_alarm(monkeypatch: pytest.MonkeyPatch) -> None:
    threads: list[KernelThread] = []
    alarms: list[list[object]] = []
    monkeypatch.setattr(kernel_thread, "time", SimpleNamespace(monotonic=lambda: len(alarms) * kernel_thread.STUCK_S))

    class SlowKernel(Kernel):
        def execute(self, op: Op) -> OpResult:
            alarms.append(list(threads[0].problems()))
            return super().execute(op)

    ops = (Op(Verb.REMOVE, OBJECTS[0]),) * 3
    outcome_of(SlowKernel(), lambda thread: (threads.append(thread), thread.execute(ops))[1])
    assert alarms == [[], [], []]

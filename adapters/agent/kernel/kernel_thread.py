"""The worker thread that reads and changes the kernel's network configuration, so that the event loop never blocks.

The agent's loop queues operations and state dumps, and the thread executes them one at a time, in order. The results
are delivered on the asyncio thread as the events `OpsDone` and `KernelDumped`.

Whatever the kernel or an external tool returns fails only that operation, even if the driver does not expect it. A
failed dump is logged and retried, and raises an alarm if it keeps failing. So does a call that never returns. Only a
failed assertion of the driver, or a bug in `core`, terminates the agent.
"""

import asyncio
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Protocol

from adapters.shared.jobs import report_failure
from core.events import Event, KernelDumped, OpsDone
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.kernel.objects import KernelObject, Op, OpResult, Refused
from core.kernel.plan import blocked_by_failure
from core.kernel.scope import EVERYTHING, Part
from core.log_level import LogLevel, WriteLog

RETRY_MIN_S, RETRY_MAX_S = 0.5, 10.0
"""The exponential backoff for retrying a failed dump."""
FAILURES_FOR_ALARM = 6
"""With the backoff, these take 15.5 s. Attempts are counted instead of time, which also passes in a paused agent."""
STUCK_S = 120.0
"""How long one call of the driver may take before that is an alarm. Loading the programs can be slow on a weak CPU."""


class Driver(Protocol):
    """Observes and changes the kernel: `datapath/driver.py`, or a fake in tests."""

    def observe(self) -> tuple[KernelObject, ...]:
        """Return all kernel objects that belong to weavenet. Raises: OSError."""

    def observe_scope(self, part: Part) -> tuple[KernelObject, ...]:
        """Return the kernel objects of one part. Raises: OSError."""

    def execute(self, op: Op) -> OpResult:
        """Execute one operation."""

    def catch_up(self) -> None:
        """Do deferred work that no operation has to wait for."""

    def announce(self, mac: str, addresses: tuple[str, ...]) -> None:
        """Send gratuitous ARP (for IPv6, neighbour advertisements) for addresses of a MAC address on this host."""

    def close(self) -> None:
        """Close sockets and files. The kernel keeps its configuration."""


class KernelThread:
    """Runs one kernel driver on a thread of its own."""

    def __init__(
        self,
        driver: Driver,
        *,
        report: Callable[[Event], None],
        fail: Callable[[BaseException, str], None],
        log: WriteLog,
    ) -> None:
        """Create the thread. Must be called on the asyncio thread, where all three callbacks will run.

        `report` receives events, `fail` receives bugs, and `log` receives log messages.
        """
        self._asyncio = asyncio.get_running_loop()
        self._driver = driver
        self._report = report
        self._fail = fail
        self._log = log
        self._thread = ThreadPoolExecutor(1, "kernel")
        self._retry_s = RETRY_MIN_S
        self._retry: asyncio.TimerHandle | None = None
        self._failed_dumps = 0
        self._dump_error = ""
        self._is_closed = False
        self._busy_since_s: float | None = None
        """When the thread began its present work or operation; None while it is idle."""

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm while dumps keep failing, or the thread is stuck."""
        since_s = self._busy_since_s
        is_stuck = since_s is not None and time.monotonic() - since_s >= STUCK_S
        if is_stuck or self._failed_dumps >= FAILURES_FOR_ALARM:
            why = f"an operation has been blocked for over {STUCK_S:g} s" if is_stuck else self._dump_error
            message = f"cannot read kernel state: {why}"
            advice = "this host can neither attach containers nor update its routes; see the agent's log"
            yield alarm(Problem.KERNEL_UNREADABLE, message, advice)

    def execute(self, ops: tuple[Op, ...]) -> None:
        """Execute operations in order, then report `OpsDone`."""

        def work() -> None:
            results: list[tuple[Op, OpResult]] = []
            for op in ops:
                results.append((op, blocked_by_failure(op, results) or self._execute(op)))
            self._on_asyncio_thread(lambda: self._report(OpsDone(tuple(results))))
            self._submit_optional("deferred kernel work", self._driver.catch_up)

        self._submit(work)

    def observe(self, part: Part = EVERYTHING) -> None:
        """Dump the kernel's state, or a part of it, then report `KernelDumped`."""

        def work() -> None:
            try:
                objects = self._driver.observe() if part.is_everything else self._driver.observe_scope(part)
            except OSError as error:
                reason = error.strerror or str(error)
                self._on_asyncio_thread(lambda: self._observe_later(part, reason))
            except AssertionError:
                raise
            except Exception as error:
                self._report_failure("reading kernel state", error, RETRY_MAX_S)
                self._on_asyncio_thread(lambda: self._observe_later(part, "an unexpected error"))
            else:
                self._on_asyncio_thread(lambda: self._on_observed(objects, part))

        self._submit(work)

    def announce(self, mac: str, addresses: tuple[str, ...]) -> None:
        """Send gratuitous ARP for addresses of this host."""
        self._submit_optional("sending gratuitous ARP", lambda: self._driver.announce(mac, addresses))

    async def run[T](self, work: Callable[[], T]) -> T:
        """Run `work` on the thread, after the work that is already queued. Propagates its exceptions."""
        return await self._asyncio.run_in_executor(self._thread, self._timed, work)

    def close(self) -> None:
        """Finish the queued work, then close the driver. Blocks until that is done."""
        self._is_closed = True
        if self._retry is not None:
            self._retry.cancel()
        self._thread.submit(self._driver.close)
        self._thread.shutdown()

    def _timed[T](self, work: Callable[[], T]) -> T:
        self._busy_since_s = time.monotonic()
        try:
            return work()
        finally:
            self._busy_since_s = None

    def _execute(self, op: Op) -> OpResult:
        # A long batch is not stuck while it makes progress.
        self._busy_since_s = time.monotonic()
        try:
            return self._driver.execute(op)
        except AssertionError:
            raise
        except Exception as error:
            self._report_failure("a kernel operation", error)
            why = f"{' '.join(op.object.key)}: unexpected {type(error).__name__}"
            return Refused(why, "report a bug with the traceback from the agent's log")

    def _on_observed(self, objects: tuple[KernelObject, ...], part: Part) -> None:
        self._retry_s = RETRY_MIN_S
        self._failed_dumps = 0
        self._report(KernelDumped(objects, None if part.is_everything else part))

    def _observe_later(self, part: Part, reason: str) -> None:
        """Retry a failed dump later. Until then the replica does not know the kernel's state and changes nothing."""
        if self._is_closed:
            return
        self._failed_dumps += 1
        self._dump_error = reason
        text = f"cannot read kernel state, so changes to container interfaces are delayed: {reason}; retrying"
        self._log(LogLevel.WARNING, f"{text} in {self._retry_s:g} s")
        self._retry = self._asyncio.call_later(self._retry_s, self.observe, part)
        self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)

    def _submit(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except Exception as error:
                failure = error
                self._on_asyncio_thread(lambda: self._fail(failure, "the kernel driver failed"))

        self._thread.submit(self._timed, run)

    def _submit_optional(self, name: str, work: Callable[[], None]) -> None:
        """Queue work whose result nothing waits for."""

        def run() -> None:
            try:
                work()
            except Exception as error:
                self._report_failure(name, error)

        self._thread.submit(self._timed, run)

    def _report_failure(self, name: str, error: Exception, retry_s: float = 0.0) -> None:
        self._on_asyncio_thread(lambda: report_failure(name, error, retry_s))

    def _on_asyncio_thread(self, action: Callable[[], None]) -> None:
        """Run `action` on the asyncio thread, unless its loop is closed."""
        if not self._asyncio.is_closed():
            self._asyncio.call_soon_threadsafe(action)

"""The one rule for background jobs, in the agent and in its helper processes: a failed job never ends its process.

Checks and watchers read what other programs wrote, so any exception is possible there. It is logged once with its
traceback and raises an alarm, and the job is retried with backoff. The alarm clears when a retry has not failed within
`RECOVERY_S`.

A job runs under `keep_running`, or calls `report_failure` if it has a schedule of its own. Failures travel through
asyncio's exception handler to the process's `JobFailures`, as do the exceptions of all other callbacks and tasks.
`adapters/agent/loop.py` decides which exceptions end the agent instead.

Source: `HandleError` and `wait.BackoffUntil` in Kubernetes' apimachinery.
"""

import asyncio
import traceback
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet

RETRY_MIN_S, RETRY_MAX_S = 1.0, 30.0
"""The bounds of the exponential backoff."""
RECOVERY_S = 10.0
"""Twice the usual polling interval, so that a restarted job has done its work by then."""
TRACEBACKS_MAX = 64
"""How many logged tracebacks are remembered."""
ERROR_LENGTH_MAX = 200
"""The text of an exception may quote any amount of foreign data."""
UNNAMED = "a background task"


async def keep_running(name: str, job: Callable[[], Awaitable[object]]) -> None:
    """Run a job until it returns, and restart it after each exception. `name` is the subject of its messages."""
    clock_s, retry_s = asyncio.get_running_loop().time, RETRY_MIN_S
    while True:
        started_s = clock_s()
        try:
            await job()
            return
        except Exception as error:
            if clock_s() - started_s >= RECOVERY_S:
                retry_s = RETRY_MIN_S
            report_failure(name, error, retry_s)
        await asyncio.sleep(retry_s)
        retry_s = min(2 * retry_s, RETRY_MAX_S)


def report_failure(name: str, error: Exception, retry_s: float = 0.0) -> None:
    """Report, on the asyncio thread, that a job has failed and runs again within `retry_s`.

    Names must come from a bounded set, so they must not contain the ID of a container, for example.
    """
    context = {"message": f"{name} failed", "exception": error, "job": name, "retry_s": retry_s}
    asyncio.get_running_loop().call_exception_handler(context)


async def keep_reading(fd: int, read: Callable[[], None]) -> None:
    """Call `read` whenever a descriptor is readable, until cancelled. Raises: what `read` raises.

    A plain reader callback that fails before it has consumed its input would be called again at once, without end.
    """
    loop = asyncio.get_running_loop()
    failure: asyncio.Future[None] = loop.create_future()

    def on_readable() -> None:
        try:
            read()
        except Exception as error:
            if not failure.done():
                failure.set_exception(error)

    loop.add_reader(fd, on_readable)
    try:
        await failure
    finally:
        loop.remove_reader(fd)


def causes_of(error: BaseException) -> list[BaseException]:
    """Return the exception itself, or the exceptions of the tasks if it comes from a task group."""
    if isinstance(error, BaseExceptionGroup):
        return [cause for member in error.exceptions for cause in causes_of(member)]
    return [error]


@dataclass(frozen=True, slots=True)
class _Failure:
    problem: ReportedProblem | None
    recovery: asyncio.TimerHandle


class JobFailures:
    """Logs the failures of one process's jobs, and keeps their alarms. Used on the asyncio thread."""

    def __init__(self, log: WriteLog, on_change: Callable[[], None] = lambda: None) -> None:
        """`on_change` is called whenever the result of `problems` may have changed."""
        self._log = log
        self._on_change = on_change
        self._failing: dict[str, _Failure] = {}
        self._logged: OrderedSet[object] = OrderedSet()

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm for each job that is failing."""
        return (failure.problem for failure in self._failing.values() if failure.problem)

    def handle(self, loop: asyncio.AbstractEventLoop, context: Mapping[str, Any]) -> None:  # as asyncio defines it
        """Handle an exception. This has the signature of an asyncio exception handler."""
        error = context.get("exception")
        if error is None or (isinstance(error, OSError) and "job" not in context):
            self._log(LogLevel.WARNING, f"{context['message']}: {error}" if error else context["message"])
            return
        name, error = context.get("job", UNNAMED), causes_of(error)[0]
        previous = self._failing.get(name)
        if previous is not None:
            previous.recovery.cancel()
        if isinstance(error, OSError):
            # One such error is ordinary, for example when an interface is deleted while it is being read.
            text = f"{name} failed, and is being retried: {error}"
            self._log(LogLevel.WARNING, text)
            problem = None if previous is None else alarm(Problem.JOB_FAILING, text, subject=name)
        else:
            text = f"{name} failed unexpectedly: {type(error).__name__}: {str(error)[:ERROR_LENGTH_MAX]!r}"
            if self._is_new(name, error):
                self._log(LogLevel.ERROR, f"{text}; {_traceback_line(error)}")
            elif previous is None:
                self._log(LogLevel.ERROR, text)
            message = f"{text}. It is being retried." if "job" in context else f"{text}."
            advice = "Report a bug with the traceback from the agent's log"
            problem = alarm(Problem.JOB_FAILING, message, advice, subject=name)
        recovery = loop.call_later(context.get("retry_s", 0.0) + RECOVERY_S, self._recover, name)
        self._failing[name] = _Failure(problem, recovery)
        self._on_change()

    def _recover(self, name: str) -> None:
        if self._failing.pop(name).problem:
            self._log(LogLevel.INFO, f"resolved: {name} no longer fails")
            self._on_change()

    def _is_new(self, name: str, error: BaseException) -> bool:
        """Return whether a job has not raised this kind of exception at this place before, and remember it."""
        place = tuple((frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__))
        key = (name, type(error), place[-1:])
        if key in self._logged:
            return False
        self._logged.add(key)
        if len(self._logged) > TRACEBACKS_MAX:
            self._logged.remove(next(iter(self._logged)))
        return True


def _traceback_line(error: BaseException) -> str:
    """Return a traceback as one line, because the log escapes newlines."""
    frames = traceback.extract_tb(error.__traceback__)
    places = (f"{frame.filename}:{frame.lineno} in {frame.name}" for frame in frames)
    return f"Traceback (most recent call last): {' > '.join(places)}"

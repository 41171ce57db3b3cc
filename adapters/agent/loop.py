"""The agent's event loop: passes each event to the replica, and executes the effects that it returns.

The replica (`core/replica.py`) is the state machine that makes all decisions, and an effect is an action that it
requests. Events from connections, timers, the kernel, the journal (the agent's database) and users arrive through
`Loop.report`. The loop handles them one at a time, and executes the effects of each in order. It handles journal,
kernel, timer and log effects itself; every other effect belongs to one component (`adapters/agent/part.py`).

Everything runs on the asyncio thread, except for journal writes and kernel operations (`kernel_thread`), which may
block and have their own threads.

A bug in the replica, or in a module that the replica cannot work without, terminates the agent, and the next one
recovers from the journal. Any other exception costs only its job (`adapters/shared/jobs.py`).
"""

import asyncio
import traceback
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Protocol

from adapters.agent.kernel.kernel_thread import Driver, KernelThread
from adapters.agent.part import AgentPart
from adapters.agent.storage.journal import Journal
from adapters.shared.clock import now
from adapters.shared.jobs import JobFailures, causes_of
from core.effects import Announce, DumpKernel, Effect, EmitLog, Execute, LookAtKernel, Persist, SetTimer
from core.events import Event, Persisted, PersistFailed, Started, TimerFired
from core.health.diagnostic import ReportedProblem
from core.log_level import WriteLog
from core.types import Instant, Ticket

CORE = ("core.", "crdt.")
"""The packages of the replica. Its state may be inconsistent after an exception in them, whoever has called them."""
ESSENTIAL = ("adapters.agent.mesh.", "adapters.agent.storage.journal.", "adapters.agent.watchers.sleeve_watch.")
"""The modules whose callbacks and tasks deliver events that the replica must not miss."""


class StateMachine(Protocol):
    """Turns events into effects: a `Replica`, or one that is recorded."""

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        """Return the effects of an event, in the order in which they must be executed."""


class Loop:
    """Runs one replica. All methods belong to the asyncio thread."""

    def __init__(self, replica: StateMachine, journal: Journal, driver: Driver, *, log: WriteLog) -> None:
        """Create the loop on the asyncio thread. `log` writes a log message, given its level and text."""
        self.is_final = False
        """Whether the user is stopping the agent permanently, rather than restarting it."""
        self.before_stop: list[Callable[[], Coroutine[None, None, None]]] = []
        """The shutdown tasks that need the replica. Each must enforce its own timeout."""
        self.job_failures = JobFailures(log)
        self._stopping: asyncio.Task[None] | None = None
        self._asyncio = asyncio.get_running_loop()
        self._replica = replica
        self._journal = journal
        self._events: deque[Event] = deque()
        self._is_started = False
        self._is_busy = False
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._waiters: dict[asyncio.Event, Callable[[], bool]] = {}
        self._kernel = kernel = KernelThread(driver, report=self.report, fail=self.fail, log=log)
        self._handlers: dict[type[Effect], Callable[[Any], None]] = {  # each takes the effect of its kind
            Persist: lambda effect: journal.submit(effect, self._on_committed),
            SetTimer: self._set_timer,
            Execute: lambda effect: kernel.execute(effect.ops),
            LookAtKernel: lambda effect: kernel.observe(effect.part),
            DumpKernel: lambda _: kernel.observe(),
            Announce: lambda effect: kernel.announce(effect.mac, effect.addresses),
            EmitLog: lambda effect: log(effect.level, effect.text),
        }
        self._end: asyncio.Future[None] = self._asyncio.create_future()
        self._asyncio.set_exception_handler(self._on_unhandled_exception)

    def begin(self, parts: Iterable[AgentPart]) -> None:
        """Register the components' effect handlers, and report `Started` to the replica."""
        for part in parts:
            effects = part.effects()
            assert not self._handlers.keys() & effects.keys(), "each effect must have exactly one handler"
            self._handlers |= effects
        self.report(Started())

    def report(self, event: Event) -> None:
        """Handle an event, on the asyncio thread. Events that come before `Started` wait until it has been handled."""
        if isinstance(event, Started):
            self._is_started = True
            self._events.appendleft(event)
        else:
            self._events.append(event)
        if self._is_busy or not self._is_started or self._end.done():
            return
        self._is_busy = True
        try:
            while self._events:
                for effect in self._replica.apply(self._events.popleft(), now()):
                    self._handlers[type(effect)](effect)
            for waiter, condition in self._waiters.items():
                if condition():
                    waiter.set()
        except Exception as error:
            # This is a bug. The replica's state may be inconsistent, so the agent cannot continue.
            self.fail(error, "the replica failed")
        finally:
            self._is_busy = False

    def problems(self) -> Iterable[ReportedProblem]:
        """Return the alarms of the background jobs and of the kernel thread."""
        return (*self.job_failures.problems(), *self._kernel.problems())

    async def run(self) -> None:
        """Wait until the loop is stopped. Raises: the exception of a bug, if one ended the loop."""
        await self._end

    async def wait_for(self, condition: Callable[[], bool]) -> None:
        """Wait until a condition is true. It is tested after each event, so it must be cheap."""
        if condition():
            return
        waiter = asyncio.Event()
        self._waiters[waiter] = condition
        try:
            await waiter.wait()
        finally:
            del self._waiters[waiter]

    async def run_on_kernel_thread[T](self, work: Callable[[], T]) -> T:
        """Run `work` on the kernel thread, after the work that is already queued. Raises: what `work` raises."""
        return await self._kernel.run(work)

    def stop(self, *, is_final: bool = False) -> None:
        """Stop the loop without an error. `is_final` means that no other agent will follow."""
        self.is_final = self.is_final or is_final
        if not self.before_stop:
            self._finish()
        elif self._stopping is None:
            self._stopping = self._asyncio.create_task(self._run_shutdown_tasks())
            self._stopping.add_done_callback(self._finish)

    async def _run_shutdown_tasks(self) -> None:
        await asyncio.gather(*(task() for task in self.before_stop))

    def _finish(self, work: asyncio.Task[None] | None = None) -> None:
        error = None if work is None or work.cancelled() else work.exception()
        if error is not None:
            self.fail(error, "a shutdown task failed")
        elif not self._end.done():
            self._end.set_result(None)

    def fail(self, error: BaseException | None, what: str) -> None:
        """Stop the loop because of a bug."""
        if not self._end.done():
            self._end.set_exception(error or RuntimeError(what))

    def close(self) -> None:
        """Cancel all timers, finish the queued work on the kernel, and write the journal."""
        for timer in self._timers.values():
            timer.cancel()
        self._kernel.close()
        self._journal.close()

    def _on_committed(self, ticket: Ticket, why: str | None) -> None:
        self.report(Persisted(ticket) if why is None else PersistFailed(ticket, why))

    def _set_timer(self, effect: SetTimer) -> None:
        old = self._timers.pop(effect.name, None)
        if old is not None:
            old.cancel()
        if effect.due_ms is not None:
            # A negative delay is right, too: of two timers that are overdue, the one that was due first fires first.
            delay_s = (effect.due_ms - now().mono_ms) / 1000
            self._timers[effect.name] = self._asyncio.call_later(delay_s, self._on_timer, effect.name)

    def _on_timer(self, name: str) -> None:
        del self._timers[name]
        self.report(TimerFired(name))

    def _on_unhandled_exception(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Handle the exception of a job, a callback or a task."""
        error = context.get("exception")
        causes = () if error is None or self._end.done() else causes_of(error)
        if any(_is_fatal(cause, is_job="job" in context) for cause in causes):
            self.fail(error, context["message"])
        else:
            self.job_failures.handle(loop, context)


def _is_fatal(error: BaseException, *, is_job: bool) -> bool:
    """Return whether an exception must end the agent, judging by the modules that it has passed through."""
    modules = [f"{frame.f_globals.get('__name__')}." for frame, _ in traceback.walk_tb(error.__traceback__)]
    # The parsers in `core` reject invalid input with a ValueError.
    if not isinstance(error, ValueError) and any(module.startswith(CORE) for module in modules):
        return True
    return not is_job and not isinstance(error, OSError) and any(module.startswith(ESSENTIAL) for module in modules)

"""Watches Docker's event stream and runs a background job for each container that may have changed.

The agent, the Docker proxy and the Docker plugin each have one watcher. Their jobs are level-triggered: an event is
only a hint, and the job acts on the container's current state. Each time the stream is opened, a full resync makes up
for missed events.

Jobs are coalesced per container: one runs at a time and at most one more is pending, so an event storm builds no
backlog. A job that fails because Docker or the agent does not respond is retried.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from adapters.shared.agent_client import AgentError
from adapters.shared.docker.client import Docker, DockerEvent
from adapters.shared.docker.daemon_wait import DaemonWait
from adapters.shared.http_client import NOT_FOUND, RequestError
from adapters.shared.jobs import keep_running, report_failure
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet

RECONNECT_S = 1.0
"""The delay between attempts while the agent is down; it usually restarts within moments."""
RETRY_FIRST_S, RETRY_FACTOR, RETRY_MAX_S = 2.0, 1.5, 60.0
"""The exponential backoff for failed jobs, which are retried indefinitely. Source: Weave Net."""

Work = Callable[[str], Awaitable[None]]
"""Reconciles one container by its ID, or all containers if the ID is empty. Raises: RequestError."""


class EventWatcher:
    """Watches one Docker daemon. Subclasses implement the full resync and the handling of each event."""

    KINDS: tuple[str, ...] = ("container",)
    """The event types to watch, as in `docker events --filter type=…`."""
    ACTIONS: tuple[str, ...] = ()
    QUIET_S: float | None = None
    """How long the stream may be silent before `check_daemon` is called. A daemon that hangs keeps it open."""

    def __init__(self, docker: Docker, log: WriteLog) -> None:
        self._docker = docker
        self._is_down = False
        self.is_connected = False
        """Whether Docker has responded, and its event stream is open."""
        self._log = log
        self._pending: dict[tuple[Work, str], asyncio.Event] = {}
        """The jobs that are running or awaiting a retry. A job's event is set if it must run again."""
        self._tasks: OrderedSet[asyncio.Task[None]] = OrderedSet()

    async def look(self) -> None:
        """Start a full resync. Raises: RequestError."""
        raise NotImplementedError

    def on_event(self, event: DockerEvent) -> None:
        """Schedule the jobs that an event may require."""
        raise NotImplementedError

    async def check_daemon(self) -> None:
        """Find out whether a quiet daemon still responds. Raises: RequestError."""
        raise NotImplementedError

    def on_docker_down(self) -> None:
        """Schedule the jobs, if any, that are needed while Docker is unreachable."""

    async def run(self) -> None:
        """Watch until cancelled. If Docker is not running, wait for it."""
        await keep_running("watching Docker's events", self._watch)

    async def _watch(self) -> None:
        with contextlib.closing(DaemonWait(self._docker.address)) as daemon:
            while True:
                cause = await self._follow(daemon)
                is_agent = isinstance(cause, AgentError)
                if not self._is_down:
                    service = "the agent" if is_agent else "Docker"
                    self._log(
                        LogLevel.WARNING, f"{service} is unreachable, will retry: {str(cause) or 'event stream closed'}"
                    )
                self._is_down = True
                if not is_agent:
                    self.on_docker_down()
                await (asyncio.sleep(RECONNECT_S) if is_agent else daemon.next_attempt())

    async def _follow(self, daemon: DaemonWait) -> RequestError | StopAsyncIteration:
        """Resync, then handle events until the stream closes or a request fails; return the cause."""
        events = self._docker.events(self.KINDS, self.ACTIONS)
        # The event stream is opened before the resync, so that no change in between is missed.
        reading = asyncio.ensure_future(anext(events))
        try:
            await self.look()
            self._is_down, self.is_connected = False, True
            daemon.close()
            while True:
                while not (await asyncio.wait([reading], timeout=self.QUIET_S))[0]:
                    await self.check_daemon()
                self.on_event(await reading)
                reading = asyncio.ensure_future(anext(events))
        except (RequestError, StopAsyncIteration) as error:
            return error
        finally:
            self.is_connected = False
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)
            await events.aclose()  # type: ignore[attr-defined]  # it is a generator

    def begin(self, job: Work, container: str = "") -> None:
        """Run a job in the background. If it is already running, run it once more afterwards."""
        pending = self._pending.get((job, container))
        if pending is not None:
            pending.set()
            return
        pending = self._pending[job, container] = asyncio.Event()
        pending.set()
        task = asyncio.ensure_future(self._repeat(job, container, pending))
        self._tasks.add(task)
        task.add_done_callback(lambda done: self._tasks.pop(done, None))

    async def settle(self) -> None:
        """Wait until all jobs have finished."""
        while self._tasks:
            await asyncio.wait(tuple(self._tasks))

    async def close(self) -> None:
        """Cancel all jobs."""
        for task in self._tasks:
            task.cancel()
        await self.settle()

    async def _repeat(self, job: Work, container: str, pending: asyncio.Event) -> None:
        pause_s = RETRY_FIRST_S
        try:
            while pending.is_set():
                pending.clear()
                try:
                    await job(container)
                except Exception as error:
                    if not isinstance(error, RequestError):
                        report_failure("handling a Docker event", error, pause_s)
                    elif error.status == NOT_FOUND:
                        # The container has been removed, which produces an event of its own.
                        continue
                    self._log(LogLevel.DEBUG, f"{container[:12] or 'all containers'}: will retry, because {error}")
                    with contextlib.suppress(TimeoutError):
                        # A new event or a new agent cuts the backoff short.
                        async with asyncio.timeout(pause_s):
                            await pending.wait()
                    pending.set()
                    pause_s = min(pause_s * RETRY_FACTOR, RETRY_MAX_S)
        finally:
            del self._pending[job, container]

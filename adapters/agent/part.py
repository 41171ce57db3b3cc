"""Defines `AgentPart`, the base class of the agent's I/O components, such as its HTTP server and its watchers.

`wiring/` lists the components. `main` starts them in order (all or none), and closes them in reverse order. A component
overrides only the methods that it needs, and receives its dependencies through its constructor. Adding a container
runtime, a web page or a watcher therefore takes one directory and one line in `wiring/`.

Source: the managers of Calico's Felix (`felix/dataplane/linux/int_dataplane.go`). `core/component.py` is the equivalent
for the agent's state machine.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from enum import Enum
from typing import Any, NamedTuple

# It is slow to import, and commands such as `weave stop` need this module.
lazy from aiohttp import web

from core.effects import Effect
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem

type Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
Row = tuple[str, str, Handler]
"""Method, path and handler of a route."""


class Audience(Enum):
    """The listeners on which a route is served. The control socket serves all but `PUBLIC` and `BROWSERS`."""

    PUBLIC = "public"
    """`--metrics-addr` only, where it replaces a route with the same path."""
    MONITORS = "monitors"
    """`--metrics-addr`, `--status-addr` and `--http-addr`."""
    WATCHERS = "watchers"
    """`--status-addr` and `--http-addr`."""
    READERS = "readers"
    """`--http-addr`."""
    BROWSERS = "browsers"
    """`--http-addr` only, and not the control socket: the web UI."""
    ROOT = "root"
    """The control socket only, which requires root."""


class Route(NamedTuple):
    """One method of one path of the agent's HTTP server."""

    method: str
    path: str
    handler: Handler
    audience: Audience


def routes_for(audience: Audience, rows: Iterable[Row]) -> Iterator[Route]:
    """Yield routes for one audience."""
    yield from (Route(*row, audience) for row in rows)


class Entry(NamedTuple):
    """A component's contribution to `weave status` and `weave report`."""

    lines: tuple[tuple[str, str], ...]
    """The labels and values of its block in the status."""
    key: str
    """The name of its section in the report."""
    section: Mapping[str, Any]  # JSON of any kind
    terminal_lines: tuple[tuple[str, str], ...] = ()
    """The block for people, if `lines` has wording that only Weave Net's scripts need."""


class StartError(Exception):
    """The agent cannot start; the message gives the reason and the remedy."""


class AgentPart:
    """A component of the agent. All methods are called on the asyncio thread."""

    name = ""
    """The display name. If it is set, `weave launch` waits for the component to become ready."""

    job = ""
    """The subject of messages about a failure of `run`; by default the name of the class."""

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:  # each method takes the effect of its kind
        """Return the replica's effects that this component handles, each with its non-blocking handler."""
        return {}

    def routes(self) -> Iterable[Route]:
        """Return the component's HTTP routes."""
        return ()

    def problems(self) -> Iterable[ReportedProblem]:
        """Return the component's current problems. This is called for every status, so it must not block."""
        return ()

    def entry(self) -> Entry | None:
        """Return the component's entry for `weave status`, or None."""
        return None

    async def start(self) -> None:
        """Do all initialisation that can fail. Raises: StartError."""

    async def ready(self) -> None:
        """Wait until the component serves clients. This is called once the agent is running, and does not block it."""

    async def run(self) -> None:
        """Run the component's background work until cancelled. This is called after all components have started.

        After an exception it is called again (`adapters/shared/jobs.py`), so it must not close what `start` has opened.
        """

    async def close(self, *, is_final: bool = False) -> None:
        """Shut down. If `is_final`, the host is leaving the network, so also stop anything that would outlive the
        agent."""


class Alarm(AgentPart):
    """Raises the error message of an object that is not itself a component, such as a kernel table, as an alarm."""

    def __init__(self, kind: Problem, read: Callable[[], str]) -> None:
        self._kind = kind
        self._read = read

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield the object's alarm, unless its message is empty."""
        if message := self._read():
            yield alarm(self._kind, message)


class Reporter(AgentPart):
    """Reports the problems of an object that is not itself a component."""

    def __init__(self, read: Callable[[], Iterable[ReportedProblem]]) -> None:
        self._read = read

    def problems(self) -> Iterable[ReportedProblem]:
        """Return the object's problems."""
        return self._read()

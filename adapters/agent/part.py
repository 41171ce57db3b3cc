"""What the parts of the agent have in common: each is an `AgentPart`, and `main` has the list of them.

`main` starts them in the order of the list, all or none, and closes them in reverse. A part overrides what concerns it.
What it needs of other parts it gets as objects in its constructor. So a new container runtime, page or watcher is one
folder and one line in `main`, and goes with these.

Source: the managers of Calico's Felix (`felix/dataplane/linux/int_dataplane.go`); `core/component.py` is the same for
the replica.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from enum import Enum
from typing import Any, NamedTuple

from aiohttp import web

from core.effects import Effect

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
Row = tuple[str, str, Handler]
"""Method, path and handler of a route."""


class Audience(Enum):
    """Who may use a route."""

    MONITORS = "monitors"
    """Whoever reaches one of the addresses for status, metrics or reading."""
    WATCHERS = "watchers"
    """Whoever reaches the address for status or for reading."""
    READERS = "readers"
    """Whoever reaches the address for reading."""
    BROWSERS = "browsers"
    """The same, and only there: root's socket has no use for it."""
    ROOT = "root"
    """Only who may open the control socket, which serves all but the page."""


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
    """What `weave status` and `weave report` say of a part."""

    lines: tuple[tuple[str, str], ...]
    """Labels and texts of a block of the status."""
    key: str
    """Name of its section in the report."""
    section: Mapping[str, Any]  # JSON of any kind


class StartError(Exception):
    """The agent cannot start; the text says why and what to do."""


class AgentPart:
    """One part of the agent. All methods are called on the asyncio thread."""

    name = ""
    """What people call it, if `weave launch` is to wait until it is ready."""

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:  # each method takes the effect of its kind
        """Return which effects of the replica this part carries out, each with the method that does it at once."""
        return {}

    def routes(self) -> Iterable[Route]:
        """Return what it adds to the HTTP server."""
        return ()

    def alarm(self) -> str:
        """Say what is wrong with it, for `weave status`; empty if nothing is."""
        return ""

    def entry(self) -> Entry | None:
        """Return what `weave status` shows of it; None for nothing."""
        return None

    async def start(self) -> None:
        """Prepare all that can fail. Raises: StartError."""

    async def ready(self) -> None:
        """Wait until it serves others. Called once the agent works, which does not wait for it."""

    async def run(self) -> None:
        """Work on its own until cancelled, from the moment when all parts have started."""

    async def close(self, *, is_over: bool = False) -> None:
        """End its work. `is_over`: the host leaves the network, so end what would outlive the agent, too."""


class Alarm(AgentPart):
    """Shows the alarm of an object that is not a part itself."""

    def __init__(self, read: Callable[[], str]) -> None:
        self._read = read

    def alarm(self) -> str:
        """Return the object's alarm; empty if it has none."""
        return self._read()

"""Tells people what `weave attach` waits for, on standard error, while the agent has no answer yet."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from adapters.command.common import control_socket
from adapters.command.container_names import with_names
from adapters.shared.agent_client import AgentError
from adapters.shared.command_line import sanitize_for_terminal

if TYPE_CHECKING:
    from adapters.shared.agent_queries import Waiting

PATIENCE_S = 4.0
"""The agent refuses after three seconds what can never be answered."""
OTHERWISE = "the agent is busy; see 'weave status'"


def _ask_waiting() -> Waiting:
    from adapters.shared.agent_queries import fetch_waiting

    return fetch_waiting(control_socket())


class WaitReporter:
    """Tells who waits within this context for a container's attachment, after some seconds and at changes."""

    def __init__(self, container: str, *, query: Callable[[], Waiting] = _ask_waiting) -> None:
        self._container = container
        self._query = query
        self._running = threading.Lock()
        """Held within the context."""

    def __enter__(self) -> None:
        """Begin to watch."""
        self._running.acquire()
        # The thread may wait for an answer itself, which keeps nobody: Python does not wait for it at its end.
        threading.Thread(target=self._watch, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        """Say nothing any more."""
        self._running.release()

    def _watch(self) -> None:
        said = ""
        while not self._running.acquire(timeout=PATIENCE_S):
            try:
                why = reason(self._query(), self._container)
            except (AgentError, ValueError):
                why = OTHERWISE
            if why != said and self._running.locked():
                text = sanitize_for_terminal(with_names(f"{self._container} is waiting: {why} (Ctrl-C to cancel)"))
                print(text, file=sys.stderr, flush=True)
                said = why


def reason(ours: Waiting, container: str) -> str:
    """Return what a container's attachment waits for."""
    for wait in ours.get("PendingReasons", ()):
        if wait["Ident"] == container and wait["Why"]:
            return f"no address yet: {wait['Why']}"
    if not ours.get("InSync", True):
        return "this host has not caught up with its peers yet; see 'weave status connections'"
    if ours.get("Disk", "ok") != "ok":
        return f"cannot write to disk: {ours['Disk']}"
    for item in ours.get("Attachments", ()):
        if item["Container"] == container and not item["Up"]:
            return f"{item['Interface']} is not up: {item['WaitsFor']}"
    return OTHERWISE

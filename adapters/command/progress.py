"""Prints to standard error what `weave attach` is waiting for, while the agent has not responded."""

import sys
import threading
from collections.abc import Callable

from adapters.command.common import control_socket
from adapters.command.container_names import with_names
from adapters.shared.agent_client import AgentError
from adapters.shared.agent_queries import Waiting, fetch_waiting
from adapters.shared.command_line import sanitize_for_terminal

REPORT_AFTER_S = 4.0
"""The agent rejects a request that can never succeed after three seconds."""
OTHERWISE = "the agent is busy; see 'weave status'"


def _query_agent() -> Waiting:
    return fetch_waiting(control_socket())


class WaitReporter:
    """A context manager that prints why an attachment is pending, after a few seconds and whenever that changes."""

    def __init__(self, container: str, *, query: Callable[[], Waiting] = _query_agent) -> None:
        self._container = container
        self._query = query
        self._running = threading.Lock()
        """Held within the context."""

    def __enter__(self) -> None:
        """Start the reporting thread."""
        self._running.acquire()
        # A daemon thread, so that a pending query does not delay the exit.
        threading.Thread(target=self._watch, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        """Stop reporting."""
        self._running.release()

    def _watch(self) -> None:
        last_reason = ""
        while not self._running.acquire(timeout=REPORT_AFTER_S):
            try:
                why = reason(self._query(), self._container)
            except AgentError, ValueError:
                why = OTHERWISE
            if why != last_reason and self._running.locked():
                text = sanitize_for_terminal(with_names(f"{self._container} is waiting: {why} (Ctrl-C to cancel)"))
                print(text, file=sys.stderr, flush=True)
                last_reason = why


def reason(waiting: Waiting, container: str) -> str:
    """Return what a container's attachment waits for."""
    for wait in waiting.get("PendingReasons", ()):
        if wait["Ident"] == container and wait["Why"]:
            return f"no address yet: {wait['Why']}"
    if not waiting.get("InSync", True):
        return "this host has not caught up with its peers yet; see 'weave status connections'"
    if waiting.get("Disk", "ok") != "ok":
        return f"cannot write to disk: {waiting['Disk']}"
    for item in waiting.get("Attachments", ()):
        if item["Container"] == container and not item["Up"]:
            return f"{item['Interface']} is not up: {item['WaitsFor']}"
    return OTHERWISE

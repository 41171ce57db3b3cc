"""Tracks and stops the agent's process, using a PID file in the runtime directory.

The PID file also contains the process start time, so a stale file is detected even if the PID has been reused. A second
file holds the options of the last run. This module also defines the internal options with which the CLI starts the
agent.
"""

import os
import signal
from collections.abc import Sequence
from pathlib import Path

from adapters.shared.options import newer_options
from adapters.shared.polling import polls
from adapters.shared.proc_stat import read_stat

STOP_TIMEOUT_S = 20.0
"""The journal may have to finish a commit on a slow disk."""
POLL_S = 0.02
READY_FD, READY_FILE = "--ready-fd", "--ready-file"
"""Internal options: where the agent reports readiness or a startup error."""
JOINED = "--joined"
"""Internal option: the password comes from a join token."""
MANAGED_PLUGIN = "--managed-plugin"
"""Internal option: the agent runs in the Docker managed plugin."""
EXIT_RUNNING = 3
"""Exit status when another agent runs on this host."""
ALREADY_RUNNING = "weave is already running; you can stop it with 'weave stop'."
REPLACES = "--replaces"
"""Internal option: the PID of the agent that the new one replaces."""
LOG = "weave.log"
PID = "weave.pid"
OPTIONS, ALL_OPTIONS = "weave.options", "weave.all-options"
"""The previous release reads the first file after a downgrade, so only the second has the options that it lacks."""
MARKER = "weave.container"
"""The file that identifies the agent's Docker container."""
MARKER_VARIABLE = "WEAVE_CONTAINER"
"""Passes the content of that file to the containerised agent."""


class LaunchError(Exception):
    """The agent failed to start; the message is the agent's."""


def running_pid(runtime: Path, name: str = PID) -> int | None:
    """Return the PID in a PID file, by default the agent's, if that process is running; otherwise None."""
    try:
        number, started = (runtime / name).read_text().split()
        pid = int(number)
    except OSError, ValueError:
        return None
    return pid if is_alive(pid) and _start_time(pid) == started else None


def has_died(runtime: Path) -> bool:
    """Return whether the last agent crashed or was killed. One that exits in order removes its PID file."""
    return running_pid(runtime) is None and os.path.exists(runtime / PID)


def write_pid(runtime: Path, name: str = PID, pid: int | None = None) -> None:
    """Write a process's PID and start time to a PID file; by default this process's, to the agent's file."""
    number = os.getpid() if pid is None else pid
    (runtime / name).write_text(f"{number} {_start_time(number)}\n")


def write_options(runtime: Path, args: Sequence[str]) -> None:
    """Save the options of this run, for later commands."""
    (runtime / ALL_OPTIONS).write_text("\0".join(args))
    (runtime / OPTIONS).write_text("\0".join(newer_options.split(args)[0]))


def last_options(runtime: Path) -> list[str]:
    """Return the options of the last run; none if there was none."""
    options, all_options = _read_options(runtime / OPTIONS), _read_options(runtime / ALL_OPTIONS)
    # Otherwise an earlier release has run since.
    return all_options if newer_options.split(all_options)[0] == options else options


def record_crash(runtime: Path) -> None:
    """Empty the agent's PID file, so that the agent counts as dead even before its process has exited."""
    if (runtime / PID).exists():
        os.truncate(runtime / PID, 0)


def remove_pid(runtime: Path) -> None:
    """Remove the agent's PID file."""
    (runtime / PID).unlink(missing_ok=True)


def end(pid: int, *, is_replaced: bool = False) -> None:
    """Wait for an agent that was asked to stop, escalating to SIGTERM and then SIGKILL.

    An agent that is being replaced gets SIGTERM at once, which makes it leave its helper processes running.
    """
    for signal_number in (signal.SIGTERM, signal.SIGKILL) if is_replaced else (None, signal.SIGTERM, signal.SIGKILL):
        try:
            if signal_number is not None:
                os.kill(pid, signal_number)
        except ProcessLookupError:
            return
        for _ in polls(STOP_TIMEOUT_S, POLL_S):
            if not is_alive(pid):
                return


def is_alive(pid: int) -> bool:
    """Return whether a process is running."""
    started = _start_time(pid)
    return started != "" and _state(pid) != "Z"


def _read_options(file: Path) -> list[str]:
    try:
        text = file.read_text()
    except OSError:
        return []
    return text.split("\0") if text else []


def _start_time(pid: int) -> str:
    """Return a process's start time in clock ticks; empty if it does not exist."""
    try:
        return str(read_stat(pid).start_ticks)
    except OSError:
        return ""


def _state(pid: int) -> str:
    try:
        return read_stat(pid).state
    except OSError:
        return ""

"""Decides from the runs of a container whether it is a job that has succeeded, has crashed, or is in a crash loop.

Docker's description does not suffice for any of these. A server also exits with 0 at `docker stop`, so an exit counts
only if an agent was watching for signals. A container in a crash loop looks healthy between two crashes.
"""

from collections.abc import Collection
from dataclasses import dataclass

from core.containers.description import STOPPED, Description

LOOP_RESTARTS = 3
"""The restarts in a row that make a crash loop. One or two are usual while a dependency starts."""
STABLE_MS = 45_000
"""A run of this length ends a crash loop. It exceeds the usual connection timeout of 30 seconds."""
BACKOFF_MAX_MS = 60_000
"""Docker's longest delay before a restart. Source: moby, restartmanager."""
SIGKILL = 9
STOP_CODES = (137, 143)
"""The exit codes of a process that SIGKILL or SIGTERM has ended, as at `docker stop`."""


@dataclass(slots=True)
class Runs:
    """How the recent runs of one container have ended."""

    has_succeeded: bool = False
    has_crashed: bool = False
    was_stopped: bool = False
    """Docker has sent its last run the stop signal, or has killed it."""
    _is_watched: bool = False
    """No signal to its last run was missed."""
    _is_undisturbed: bool = False
    """The last run was watched, and got no stop signal."""
    _restart_count: int | None = None
    _restarts_in_a_row: int = 0
    _last_exit_code: int = 0

    @property
    def is_crash_looping(self) -> bool:
        """Whether Docker keeps restarting the container."""
        return self._restarts_in_a_row >= LOOP_RESTARTS

    def exit_code(self, description: Description) -> int:
        """Return the status to publish. Docker resets it at each restart, so that of a crash loop is remembered."""
        return self._last_exit_code if self.is_crash_looping else description.exit_code or 0

    def started(self) -> None:
        """Begin a run, which may end before Docker describes it."""
        self.has_succeeded = self.has_crashed = self.was_stopped = False
        self._is_undisturbed = self._is_watched = True

    def events_missed(self) -> None:
        """Assume that a stop signal was among the missed events."""
        self._is_undisturbed = self._is_watched = False

    def report(self, description: Description, signals: Collection[int]) -> int | None:
        """Record a description and the run's signals. After a restart, return the milliseconds until `settled`."""
        is_running, has_stop_signal = description.state != STOPPED, description.stop_signal in signals
        self._is_watched |= is_running
        self.was_stopped = has_stop_signal or SIGKILL in signals or (self.was_stopped and not is_running)
        seems_stopped = description.exit_code in STOP_CODES and not (self._is_watched or self.has_crashed)
        self.has_crashed = bool(description.exit_code) and not (is_running or self.was_stopped or seems_stopped)
        self.has_crashed |= bool(description.start_error)
        if not is_running:
            self._last_exit_code = description.exit_code or 0
        self._is_undisturbed = not has_stop_signal and (is_running or self._is_undisturbed or self.has_succeeded)
        self.has_succeeded = self._is_undisturbed and description.has_exited_cleanly
        before, self._restart_count = self._restart_count, description.restart_count
        if before is None:
            before = 0 if description.is_restarting else description.restart_count
        if description.restart_count < before or not (is_running or description.is_restarting):
            self.settled()
        else:
            self._restarts_in_a_row += description.restart_count - before
        return STABLE_MS + (0 if is_running else BACKOFF_MAX_MS) if self._restarts_in_a_row else None

    def settled(self) -> None:
        """End a series of restarts."""
        self._restarts_in_a_row = self._last_exit_code = 0

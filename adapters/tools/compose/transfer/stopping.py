"""Decides how the source stops the services that move, and finds those that were killed. It performs no I/O."""

import signal
from collections.abc import Iterable, Iterator

from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose.steps import StopServices
from adapters.tools.compose.transfer.checks import Side
from adapters.tools.compose.transfer.record import Record

WITH_DATA_S, WITHOUT_DATA_S = 60, 10
"""The time to stop without `stop_grace_period`. Docker's ten seconds are too few for a database to save its memory."""
KILLED_STATUS = 128 + signal.SIGKILL
KILL_SIGNALS = ("SIGKILL", "KILL", "9")


def stop_steps(side: Side, record: Record) -> Iterator[StopServices]:
    """Yield steps that stop each service before those that it depends on. One command has only one timeout."""
    timeouts = {name: _timeout_s(side, record, name) for name in record.services}
    remaining = list(record.services)
    while remaining:
        needed = [dependency for name in remaining for dependency in side.project.services[name].depends_on]
        unneeded = [name for name in remaining if name not in needed] or remaining
        timeout_s = timeouts[unneeded[0]]
        stopped = [name for name in unneeded if timeouts[name] == timeout_s]
        yield StopServices(stopped, timeout_s)
        remaining = [name for name in remaining if name not in stopped]


def killed(record: Record, containers: Iterable[DockerContainer]) -> list[str]:
    """Return the names of the containers that the move had to kill, once all have stopped."""
    were_running = [saved.id for saved in record.containers if saved.was_running]
    return [
        container.name
        for container in containers
        if container.id in were_running and container.state.exit_code == KILLED_STATUS
        if container.stop_signal.upper() not in KILL_SIGNALS
    ]


def _timeout_s(side: Side, record: Record, service: str) -> int:
    configured = (it.stop_timeout_s for it in side.containers_of(service) if it.stop_timeout_s is not None)
    has_data = any(name == service for name, _ in record.mounts)
    return max(configured, default=WITH_DATA_S if has_data else WITHOUT_DATA_S)

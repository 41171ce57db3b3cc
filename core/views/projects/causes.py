"""Describes why a replica does not serve, with the command that shows the details or repairs it."""

from __future__ import annotations

import shlex
from collections.abc import Iterable

from core.containers.description import PAUSED, STOPPED
from core.containers.start_errors import start_failure_text
from core.views.containers import RESTARTING
from core.views.projects.replicas import ServiceReplica

LOST_STATUS = 255
"""What Docker records for a container that it finds dead when it starts. Source: moby, `Daemon.restore`."""


def replica_cause(replica: ServiceReplica, host: str) -> tuple[str, str] | None:
    """Return what has happened to a replica, and the advice; None if it runs, or the user has stopped it."""
    subject, name = f"{replica.name} on {host}", shlex.quote(replica.name)
    logs = f"on {host}, see 'docker logs {name}'"
    if replica.state == PAUSED:
        return f"{subject} is paused", f"on {host}, run 'docker unpause {name}'"
    if replica.state == RESTARTING:
        status = f" with status {replica.exit_code}" if replica.exit_code else ""
        return f"{subject} exits{status} soon after each restart", logs
    if replica.state != STOPPED or not replica.has_crashed:
        return None
    cause = f"{subject} {crash_text(replica)}"
    if replica.start_error:
        return cause, f"on {host}, {start_error_advice([replica.name])}"
    if replica.exit_code == LOST_STATUS:
        return (
            f"{cause}, as after a power cut if it has no restart policy",
            f"{logs}, and run 'docker start {name}'; to start it at boot, set 'restart: unless-stopped'",
        )
    return cause, logs


def crash_text(replica: ServiceReplica) -> str:
    """Complete a sentence about a replica that has crashed."""
    if replica.start_error:
        return start_failure_text(replica.start_error)
    return f"has exited with status {replica.exit_code}"


def start_error_advice(containers: Iterable[str]) -> str:
    """Name the command that prints why containers have failed to start. Their logs do not show it."""
    return f"see Docker's error with 'docker inspect -f {{{{.State.Error}}}} {shlex.join(containers)}'"

"""Decides whether this host's services have come up, for `weave compose-up --wait`. It performs no I/O."""

from collections.abc import Sequence
from datetime import datetime
from enum import Enum
from typing import NamedTuple

from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose.project import Project

STABLE_S = 10
"""How long a container without a health check must run, without a restart, to count as ready."""


class Progress(Enum):
    """How far a service has come."""

    DONE = "ready or completed"
    PENDING = "it may still become ready"
    FAILED = "waiting does not help"


class Verdict(NamedTuple):
    """The state of one service."""

    progress: Progress
    reason: str = ""
    """Completes a sentence that begins with the service's name."""


def verdict_of(project: Project, service: str, containers: Sequence[DockerContainer], now: datetime) -> Verdict:
    """Return the state of a service's worst container."""
    own = project.containers_of(service, containers)
    if len(own) < project.services[service].scale:
        return Verdict(Progress.FAILED, "lacks a container")
    verdicts = [_verdict(container, now, is_job=project.is_job(service)) for container in own]
    order = (Progress.FAILED, Progress.PENDING, Progress.DONE)
    return min(verdicts, key=lambda verdict: order.index(verdict.progress), default=Verdict(Progress.DONE))


def _verdict(container: DockerContainer, now: datetime, *, is_job: bool) -> Verdict:
    state = container.state
    if state.is_restarting:
        return Verdict(Progress.PENDING, f"is restarting after exit status {state.exit_code}")
    if not state.is_running:
        return _verdict_when_stopped(container)
    if state.is_paused:
        return Verdict(Progress.PENDING, "is paused")
    if is_job:
        return Verdict(Progress.PENDING, "has not completed")
    if state.health and not container.ignores_health:
        is_healthy = state.health == "healthy"
        return Verdict(Progress.DONE) if is_healthy else Verdict(Progress.PENDING, f"is {state.health}")
    if (now - datetime.fromisoformat(container.started_at)).total_seconds() >= STABLE_S:
        return Verdict(Progress.DONE)
    if container.restart_count:
        return Verdict(Progress.PENDING, f"has not run for {STABLE_S} s since its restart")
    return Verdict(Progress.PENDING, f"has no health check, and has not yet run for {STABLE_S} s")


def _verdict_when_stopped(container: DockerContainer) -> Verdict:
    if container.has_exited_cleanly:
        return Verdict(Progress.DONE)
    if container.state.status == "exited":
        return Verdict(Progress.FAILED, f"has exited with status {container.state.exit_code}")
    return Verdict(Progress.FAILED, f"does not run: {container.state.error or container.state.status}")

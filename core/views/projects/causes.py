"""Describes why a project is down: each cause once, with the command that shows the details or repairs it."""

import shlex
from collections.abc import Iterable, Mapping, Sequence

from core.containers.description import PAUSED, STOPPED
from core.containers.start_errors import start_failure_text
from core.health.problems import Problem
from core.views.containers import RESTARTING
from core.views.projects.replicas import ServiceReplica
from core.views.projects.types import Cause, ComposeService, ProblemKey, ProjectProblem

LOST_STATUS = 255
"""What Docker records for a container that it finds dead when it starts. Source: moby, `Daemon.restore`."""


def ordered_causes(
    roots: Sequence[Cause],
    symptoms: Sequence[Cause],
    problems: Sequence[ProjectProblem],
    failures: Mapping[str, str],
    failing: Sequence[ComposeService],
) -> tuple[Cause, ...]:
    """Return a project's causes. A failure is one only if nothing explains it, and other problems come last."""
    restated = {(key, name) for cause in (*roots, *symptoms) for key in cause.restated_by for name in cause.services}
    explaining, unrelated = [], []
    for found in problems:
        problem, services = found.problem, found.services
        if services and all(((problem.kind, problem.peer, ""), name) in restated for name in services):
            continue
        if any(name in failures for name in services):
            explaining.append(Cause(problem.result, "", services))
        else:
            unrelated.append(Cause(problem.result))
    causes = [*roots, *explaining, *symptoms]
    explained = {name for cause in causes for name in cause.services}
    replicas = {service.name: service.replicas for service in failing}
    for name in (name for name in failures if name not in explained):
        keys = tuple((Problem.CONTAINER_UNHEALTHY, it.peer, it.name) for it in replicas.get(name, ()))
        causes.append(Cause(f"{name}: {failures[name]}", "", (name,), keys))
    return (*causes, *unrelated)


def restatements(replica: ServiceReplica) -> tuple[ProblemKey, ...]:
    """Return the problems that say the same as `replica_cause`."""
    if replica.state == STOPPED:
        return ((Problem.SERVICE_STOPPED, replica.peer, ""),)
    return ((Problem.CONTAINER_CRASH_LOOP, replica.peer, replica.name),) if replica.state == RESTARTING else ()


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

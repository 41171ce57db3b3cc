"""Starts this host's services, and waits for them: the two steps of `weave compose-up` that poll."""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NamedTuple

from adapters.shared.agent_client import AgentError
from adapters.shared.command_line import Failure, print_stderr
from adapters.shared.polling import polls
from adapters.tools.compose import agent
from adapters.tools.compose.dependencies import (
    Need,
    Needs,
    blocked_by,
    has_completed,
    is_up_to_date,
    order_of_hosts,
    with_dependencies,
)
from adapters.tools.compose.engine import Compose, Daemon
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.readiness import Progress, verdict_of
from core.compose.job_releases import Release

KEEPS_IMAGE = ("", "missing", "if_not_present", "never")
"""The pull policies with which `up` neither pulls nor builds an image that this host has."""
POLL_S = 0.5


class _Unmet(NamedTuple):
    need: Need
    has_other_image: bool


@dataclass(frozen=True, slots=True)
class Starter:
    """Starts first all services that can, and the others as their dependencies on other hosts are met."""

    compose: Compose
    daemon: Daemon
    files: Sequence[str]
    project: Project
    me: str
    needs: Needs
    releases: Mapping[str, Release]
    """This host's release of each job of the project."""
    on_started: Callable[[Collection[str]], None]
    """It is called with the services that have been started with this release, or already had its settings."""

    def run(self, timeout_s: int, *, has_pulled: bool) -> None:
        """Start the services. Only the time of waiting counts towards the timeout. Raises: Failure."""
        pending, waited_s, shown = list(self.needs), 0.0, ""
        if blocked := self._blocked(pending, is_late=False):
            current = up_to_date(self.compose, self.daemon, self.files, self.project, blocked)
            self.on_started(current)
            pending = [name for name in pending if name not in current]
        while pending:
            blocked = self._blocked(pending, is_late=waited_s >= timeout_s)
            if ready := [name for name in pending if name not in blocked]:
                self._up(ready)
                self.on_started(ready)
                pending = list(blocked)
                continue
            text = listed(need for needs in blocked.values() for need in needs)
            unmet = [it for needs in blocked.values() for it in needs.values()]
            # Either host may have the older image.
            needs_pull = has_pulled or any(it.has_other_image for it in unmet)
            command = "weave compose-up --pull" if needs_pull else "weave compose-up"
            order = order_of_hosts((it.need for it in unmet), self.me, command)
            if waited_s >= timeout_s:
                advice = order or f"Run '{command}' there, with the same files, and then here again"
                raise Failure(
                    f"{listed(pending)} not started: waited {timeout_s} s for {text}. {advice}; "
                    "'docker compose up -d' starts without waiting"
                )
            if text != shown:
                print_stderr(f"{listed(pending)}: waiting for {text}; you can interrupt this, and repeat it later")
                if order:
                    print_stderr(order)
            time.sleep(POLL_S)
            waited_s, shown = waited_s + POLL_S, text

    def _blocked(self, pending: Sequence[str], *, is_late: bool) -> dict[str, dict[str, _Unmet]]:
        """Return what each blocked service waits for, by its description."""
        if not any(self.needs.values()):
            return {}
        try:
            replicas, suffix = agent.replicas_with_jobs(self.project.name, self.me, self.releases), ""
        except AgentError as error:
            # The agent may be restarting.
            replicas, suffix = {}, f", which is unknown because {error}"
        blocked = blocked_by(self.project, self.needs, pending, replicas, is_late=is_late)
        return {
            name: {need.describe(replicas) + suffix: _Unmet(need, need.has_other_image(replicas)) for need in needs}
            for name, needs in blocked.items()
        }

    def _up(self, services: Sequence[str]) -> None:
        project = self.project
        needed = with_dependencies(project, services, self.needs)
        containers = self.daemon.containers(project.name) if len(needed) > len(services) else []
        done = {project.service_of(it) for it in containers if has_completed(project, it)} - set(services)
        if done.isdisjoint(needed):
            self.compose(self.files, "up", "--detach", *services)
            return
        # Compose would run those jobs again. With --no-deps, it would create containers without the label
        # `depends_on`, which the agent reads.
        self.compose(self.files, "up", "--no-start", *services)
        rest = (name for name in needed if name not in done)
        self.compose(self.files, "up", "--detach", "--no-deps", "--no-recreate", *rest)


def up_to_date(
    compose: Compose, daemon: Daemon, files: Sequence[str], project: Project, services: Collection[str]
) -> list[str]:
    """Return those of some services that run, or have completed, with the settings of these files. Raises: Failure."""
    containers = [it for it in daemon.containers(project.name) if project.service_of(it) in services]
    if not containers:
        return []
    images, hashes, current = daemon.images(project), list[str](), list[str]()
    for further in compose.hashes(files, services):
        hashes += further
        current = [name for name in services if is_up_to_date(project, name, containers, hashes, images.get(name))]
        if len(current) == len(services):
            break
    return current


def await_services(daemon: Daemon, project: Project, services: Sequence[str], timeout_s: int) -> None:
    """Return once all services are ready or completed at the same time. Raises: Failure."""
    shown = ""
    for _ in polls(timeout_s, POLL_S):
        containers, now = daemon.containers(project.name), datetime.now(UTC)
        verdicts = {name: verdict_of(project, name, containers, now) for name in services}
        failed = [name for name in services if verdicts[name].progress is Progress.FAILED]
        unready = failed or [name for name in services if verdicts[name].progress is Progress.PENDING]
        if not unready:
            print_stderr(f"ready or completed: {listed(services)}")
            return
        text = "; ".join(f"{name} {verdicts[name].reason}" for name in unready)
        advice = f"Nothing was rolled back; see 'docker compose logs {' '.join(unready)}'"
        if failed:
            raise Failure(f"{text}. {advice}")
        if text != shown:
            print_stderr(f"waiting: {text}")
        shown = text
    raise Failure(f"not ready after {timeout_s} s: {text}. {advice}")

"""Starts this host's services: first all that can, and the others as their dependencies on other hosts are met."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from adapters.command.compose.config import Fields
from adapters.command.compose.dependencies import COMPLETED, Need, with_dependencies
from adapters.command.compose.engine import Compose, Daemon
from adapters.command.compose.project import Project, listed
from adapters.command.host_list import fetch_projects
from adapters.shared.agent_client import AgentError
from adapters.shared.command_line import Failure, print_stderr
from adapters.shared.docker.container import DockerContainer
from core.defaults import COMPOSE_PREFIX

POLL_S = 0.5


def fetch_replicas(project: str, me: str) -> dict[str, list[Fields]]:
    """Return the containers of a project on the other hosts, by service. Raises: AgentError."""
    services = (service for service in fetch_projects() if service["Project"] == project)
    return {service["Service"]: [it for it in service["Containers"] if it["Host"] != me] for service in services}


@dataclass(frozen=True, slots=True)
class Starter:
    """One run."""

    compose: Compose
    daemon: Daemon
    files: Sequence[str]
    project: Project
    me: str
    needs: Mapping[str, Sequence[Need]]
    """The services to start, with their dependencies on other hosts."""

    def run(self, timeout_s: int) -> None:
        """Start the services. Only the time of waiting counts towards the timeout. Raises: Failure."""
        pending, waited_s, shown = list(self.needs), 0.0, ""
        if blocked := self._unmet(pending, is_late=False):
            unchanged = self._unchanged(blocked)
            pending = [name for name in pending if name not in unchanged]
        while pending:
            blocked = self._unmet(pending, is_late=waited_s >= timeout_s)
            if ready := [name for name in pending if name not in blocked]:
                self._up(ready)
                pending = list(blocked)
                continue
            text = listed(need for needs in blocked.values() for need in needs)
            if waited_s >= timeout_s:
                raise Failure(
                    f"{listed(pending)} not started: waited {timeout_s} s for {text}. Run 'weave compose-up' there, "
                    "and then here again; 'docker compose up -d' starts without waiting"
                )
            if text != shown:
                print_stderr(f"{listed(pending)}: waiting for {text}; you can interrupt this, and repeat it later")
            time.sleep(POLL_S)
            waited_s, shown = waited_s + POLL_S, text

    def _unmet(self, pending: Sequence[str], *, is_late: bool) -> dict[str, list[str]]:
        """Describe what each blocked service waits for."""
        try:
            replicas, suffix = fetch_replicas(self.project.name, self.me), ""
        except AgentError as error:
            # The agent may be restarting.
            replicas, suffix = {}, f", which is unknown because {error}"
        blocked: dict[str, list[str]] = {}
        for name in pending:
            for need in (need for it in with_dependencies(self.project, [name], pending) for need in self.needs[it]):
                if not need.is_met(replicas) and (need.is_required or not is_late):
                    blocked.setdefault(name, []).append(need.describe(replicas) + suffix)
        return blocked

    def _unchanged(self, services: Collection[str]) -> list[str]:
        """Return those that run, or have completed as a job, with their current configuration and image."""
        project = self.project
        containers = [it for it in self.daemon.containers(project.name) if project.service_of(it) in services]
        hashes, images = self.compose.hashes(self.files, services) if containers else [], self.daemon.images(project)
        verdicts: dict[str, list[bool]] = {}
        for container in containers:
            name = project.service_of(container)
            # A sidecar's hash covers the ID of its owner's container, and so never matches.
            is_same = container.labels.get(f"{COMPOSE_PREFIX}config-hash") in hashes or bool(project.owners(name))
            is_up = container.state.is_running or self._has_completed(container)
            verdicts.setdefault(name, []).append(
                is_up and is_same and container.image == images.get(name, {}).get("Id")
            )
        return [name for name, each in verdicts.items() if each == [True] * project.scale(name)]

    def _up(self, services: Sequence[str]) -> None:
        needed = with_dependencies(self.project, services, self.needs)
        containers = self.daemon.containers(self.project.name) if len(needed) > len(services) else []
        done = {self.project.service_of(it) for it in containers if self._has_completed(it)} - set(services)
        if done.isdisjoint(needed):
            self.compose(self.files, "up", "--detach", *services)
            return
        # Compose would run those jobs again. With --no-deps, it would create containers without the label
        # `depends_on`, which the agent reads.
        self.compose(self.files, "up", "--no-start", *services)
        rest = (name for name in needed if name not in done)
        self.compose(self.files, "up", "--detach", "--no-deps", "--no-recreate", *rest)

    def _has_completed(self, container: DockerContainer) -> bool:
        """A server that was stopped may also have exited with 0, but nothing waits for its completion."""
        name, state = self.project.service_of(container), container.state
        conditions = (it.get("depends_on", {}).get(name, {}).get("condition") for it in self.project.services.values())
        return state.status == "exited" and state.exit_code == 0 and COMPLETED in conditions

"""Decides which services must still wait for a dependency on another host. It performs no I/O.

Compose handles the dependencies on this host, and skips the others, because they have no replicas here.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from adapters.command.compose.config import Fields
from adapters.command.compose.project import Applied, Project, listed

COMPLETED = "service_completed_successfully"
GOALS = {"service_started": "start", "service_healthy": "become healthy", COMPLETED: "complete"}
RUNNING = ("starting", "ready", "unhealthy")


class Need(NamedTuple):
    """A dependency on a service of other hosts."""

    service: str
    hosts: list[str]
    condition: str
    is_required: bool

    def is_met(self, replicas: Mapping[str, Sequence[Fields]]) -> bool:
        """Return whether the wait is over. An optional dependency counts only while it is on its way."""
        states = self._states(replicas)
        if self.condition == COMPLETED:
            return set(states) == {"completed"} or not (self.is_required or set(states) & set(RUNNING))
        met = {"ready"} if self.condition == "service_healthy" else {*RUNNING, "completed", "restarting"}
        return bool(met & set(states)) or not (self.is_required or "starting" in states)

    def describe(self, replicas: Mapping[str, Sequence[Fields]]) -> str:
        """Return the object of "waiting for"."""
        state = listed(self._states(replicas)) or "no container"
        return f"{self.service} on {listed(self.hosts)} to {GOALS.get(self.condition, 'start')} (now: {state})"

    def _states(self, replicas: Mapping[str, Sequence[Fields]]) -> list[str]:
        return [replica["State"] for replica in replicas.get(self.service, ()) if replica["Host"] in self.hosts]


def needs_of(project: Project, applied: Applied, service: str) -> list[Need]:
    """Return a service's direct dependencies on other hosts."""
    return [
        Need(name, applied.placement[name], fields["condition"], fields.get("required", True))
        for name, fields in project.services[service].get("depends_on", {}).items()
        if name in project.services and applied.host not in applied.placement[name]
    ]


def why_unobservable(project: Project, need: Need, spanning: Collection[str], hosts: Sequence[Fields]) -> str:
    """Return why no host will report that a dependency is met, given the spanning networks; empty if one will."""
    owner = project.services[need.service].get("network_mode", "").removeprefix("service:")
    if not set(project.networks_of(owner if owner in project.services else need.service)) & set(spanning):
        return "it is on no network that spans hosts"
    if not project.scale(need.service):
        return "it has no replicas"
    old = [it["NickName"] for it in hosts if it["NickName"] in need.hosts and it["Version"].startswith("0.9.")]
    return f"version 0.9.0 on {listed(old)} does not report jobs" if old and need.condition == COMPLETED else ""


def with_dependencies(project: Project, services: Iterable[str], among: Collection[str]) -> list[str]:
    """Return some services, and those of `among` that they depend on, directly or through one another."""
    found = list(services)
    for service in found:
        found += [
            name for name in project.services[service].get("depends_on", ()) if name in among and name not in found
        ]
    return found

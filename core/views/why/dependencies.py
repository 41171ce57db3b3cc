"""Follows each `depends_on` between the running services of a project, with the checks of `weave why web db:5432`.

A dependency names no port, and may only order the start of two services. So a finding is a likely cause for
`weave why`, and neither a problem nor an outage.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from core.containers.description import EXPOSED_MAX
from core.policy.explain import AmbiguousTarget, Port, distinct_ports, parse_port, policy_verdict
from core.views.container_findings import listed
from core.views.containers import RESTARTING
from core.views.projects.replicas import ServiceReplica
from core.views.projects.types import ComposeProject
from core.views.snapshot import Snapshot
from core.views.why.connection import ConnectionExplainer
from core.views.why.obstacles import NOT_RUNNING, Obstacle, Path, first_obstacle

PAIRS_MAX = 500
"""The pairs of replicas that one explanation checks. Any local user can request it."""
PORTS_MAX = 100
"""The ports that are tried for one pair."""


@dataclass(slots=True)
class Dependencies:
    """The results for one project. Each dependency is named like `web to db`."""

    blocked: dict[str, Obstacle] = field(default_factory=dict)
    clear: list[str] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)


def check_dependencies(snapshot: Snapshot, project: ComposeProject) -> Dependencies:
    """Check the path from each running replica to each running replica that it depends on. O(all facts)."""
    checker, results, pairs_left = _Checker(snapshot), Dependencies(), PAIRS_MAX
    for sources, targets in _running_dependencies(project, snapshot.context.config.domain):
        title, pair_count = f"{sources[0].service} to {targets[0].service}", len(sources) * len(targets)
        # A sidecar, or a service on its host's network, is reached under some other name.
        if pair_count > pairs_left or not all(target.has_own_network for target in targets):
            results.unchecked.append(title)
            continue
        pairs_left -= pair_count
        try:
            obstacle = checker.obstacle(sources, targets)
        except AmbiguousTarget:
            results.unchecked.append(title)
            continue
        if obstacle is None:
            results.clear.append(title)
        else:
            results.blocked[title] = obstacle
    return results


def _running_dependencies(
    project: ComposeProject, domain: str
) -> Iterator[tuple[Sequence[ServiceReplica], Sequence[ServiceReplica]]]:
    """Yield the replicas at both ends of each dependency, unless the project's state already shows that it fails."""
    accepting = {
        service.name.lower(): [it for it in service.replicas if it.is_serving and it.state not in NOT_RUNNING]
        for service in project.services
        if service.name not in project.failures
    }
    for service in project.services:
        clients: dict[str, list[ServiceReplica]] = {}
        for replica in filter(_can_connect, service.replicas):
            for needed in replica.dependencies(domain):
                clients.setdefault(needed, []).append(replica)
        yield from ((sources, accepting[needed]) for needed, sources in clients.items() if accepting.get(needed))


def _can_connect(replica: ServiceReplica) -> bool:
    """A client often crashes because its connection fails, so one in a crash loop counts while it is attached."""
    is_between_crashes = replica.state == RESTARTING and bool(replica.networks)
    return is_between_crashes or (replica.is_serving and replica.state not in NOT_RUNNING)


class _Checker:
    """Checks paths in one snapshot. Every method may raise `AmbiguousTarget`."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot, self._network = snapshot, ConnectionExplainer(snapshot)
        self._containers = {(item.peer, item.name): item for item in self._network.containers}

    def obstacle(self, sources: Sequence[ServiceReplica], targets: Sequence[ServiceReplica]) -> Obstacle | None:
        """Return the first obstacle between two services."""
        for source in sources:
            paths = [self._path(source, target) for target in targets]
            # A name on a local bridge takes precedence, and policies do not apply there.
            if any(path.source.shared_bridge(path.target) for path in paths):
                continue
            if obstacle := first_obstacle(paths) or next(filter(None, map(self._denial, paths)), None):
                return obstacle
        return None

    def _path(self, source: ServiceReplica, target: ServiceReplica) -> Path:
        client, server = (self._containers.get((end.peer, end.name)) for end in (source, target))
        if client is None or server is None:
            raise AmbiguousTarget(f"the host of {source.name} or {target.name} has been removed")
        return Path(client, server, target.service, None, self._network.hosts, self._network.labels)

    def _denial(self, path: Path) -> Obstacle | None:
        """Return an obstacle if policies deny all ports, or all that the target exposes."""
        tables = self._snapshot.policy.tables
        if not tables.policies:
            return None
        exposed = [parse_port(text) for text in path.target.record.exposed] if path.target.record else []
        if self._allows_any(path, exposed):
            return None
        ports = distinct_ports(self._snapshot.context, tables, *path.addresses())
        if len(ports) <= PORTS_MAX and not self._allows_any(path, ports):
            cause = f"network policies deny all ports of {path.target.name}"
        elif 0 < len(exposed) < EXPOSED_MAX:
            cause = (
                f"network policies deny the exposed ports of {path.target.name} ({listed(it.text for it in exposed)})"
            )
        else:
            return None
        port = exposed[0].text if exposed else "PORT"
        command = shlex.join(("weave", "why", path.source.name, f"{path.name}:{port}"))
        return Obstacle(cause, f"on {path.labels.of(path.source.peer)}, '{command}' names the policy", "denied")

    def _allows_any(self, path: Path, ports: Sequence[Port]) -> bool:
        context, policy, ends = self._snapshot.context, self._snapshot.policy, path.addresses()
        verdicts = (policy_verdict(context, policy, (*ends, port), None) for port in ports)
        return any(is_allowed for is_allowed, _ in verdicts)

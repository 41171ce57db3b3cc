"""The checks of the placement that both hosts of a transfer make. It performs no I/O."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from adapters.shared.command_line import Failure
from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose.data import on_absent_disks
from adapters.tools.compose.plan import Plan
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Host, Situation
from adapters.tools.compose.transfer.messages import Hello
from adapters.tools.compose.transfer.record import Record
from core.compose.newest_placement import hosts_in


@dataclass(frozen=True, slots=True)
class Side:
    """What one host of a transfer knows before it looks at the storage."""

    project: Project
    situation: Situation
    plan: Plan
    """What an ordinary run would do with the new placement."""
    other: Host
    record: Record | None
    """An earlier move from this host that has not finished."""
    containers: Sequence[DockerContainer]
    """Those of all projects."""
    existing_paths: Collection[str]
    """The sources of the project's bind mounts that exist, or may exist."""
    architecture: str
    partial_copies: Collection[str] = ()
    """The read-only volumes and paths that an interrupted move has begun to fill here."""

    def containers_of(self, *services: str) -> list[DockerContainer]:
        """Return this host's containers of some services."""
        return [it for it in self.situation.containers if self.project.service_of(it) in services]


def identify(hello: Hello, project: str, hosts: Sequence[Host]) -> Host:
    """Return the host at the other end, given this host and then the others. Raises: Failure."""
    if hello.peer == hosts[0].peer:
        raise Failure(f"SSH has connected {hosts[0].name} to itself: name another host after --send-to")
    other = next((host for host in hosts if host.peer == hello.peer), None)
    if other is None:
        raise Failure(f"the other host, {hello.peer}, is no member of this network: compare 'weave ls' on both hosts")
    if hello.project != project:
        raise Failure(f"the directory on {other.name} has the project {hello.project}, not {project}: name another one")
    return other


def doubts(side: Side, services: Collection[str]) -> Iterator[str]:
    """Yield why the source's data may not be the current data of the services, or why a host cannot use it."""
    yield from on_absent_disks(side.project, services, side.situation)
    named = hosts_in(side.plan.contents.stored.placement)
    for evidence in (evidence for evidence in side.plan.found if evidence.service in services):
        overruled = evidence.overruled - evidence.running.intersection(named)
        holders = evidence.placed | (evidence.with_container - overruled)
        both = {side.situation.me, side.other.name}
        # The claims of third hosts may be those of replicas or of unrelated projects.
        if not any(claim.host in both for claim in evidence.claims):
            holders |= {claim.host for claim in evidence.claims if claim.has_data}
        if third := listed(holders - both):
            yield f"{third} may have newer data of {evidence.service}: first apply the current placement on every host"
        if evidence.former_names:
            yield (
                f"{evidence.service} may be {listed(evidence.former_names)} under a new name: first apply the current "
                "placement with the new name on every host"
            )


def without_risks_of(plan: Plan, services: Collection[str]) -> Plan:
    """Return the plan without the risks that the transfer removes."""
    return replace(plan, risks=[risk for risk in plan.risks if risk.service not in services])


def refuse(reasons: Iterable[str]) -> None:
    """Raise Failure if there are any reasons. `--force` overrides none."""
    if text := "\n".join(dict.fromkeys(reasons)):
        raise Failure(text)

"""Lists the services of the Docker Compose projects on all hosts, for `weave ls --projects` and the web UI."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from core.containers.description import READY
from core.containers.index import all_containers
from core.facts.index import FactIndex
from core.types import PeerName
from core.views.containers import COMPLETED, AttachedContainer, container_state


@dataclass(frozen=True, slots=True)
class ServiceReplica:
    """One container of a Compose service. It may be stopped."""

    peer: PeerName
    name: str
    state: str
    networks: tuple[str, ...]
    has_data: bool


@dataclass(frozen=True, slots=True)
class ComposeService:
    """A service with its replicas on all hosts."""

    project: str
    name: str
    replicas: tuple[ServiceReplica, ...]

    @property
    def ready(self) -> int:
        """The number of replicas that are ready."""
        return sum(replica.state == READY for replica in self.replicas)

    @property
    def is_completed(self) -> bool:
        """Whether it is a job that has succeeded on all its hosts."""
        return all(replica.state == COMPLETED for replica in self.replicas)

    @property
    def peers(self) -> tuple[PeerName, ...]:
        """The hosts of its replicas."""
        return tuple(dict.fromkeys(replica.peer for replica in self.replicas))

    @property
    def networks(self) -> tuple[str, ...]:
        """The networks of its running replicas, sorted."""
        return tuple(sorted({network for replica in self.replicas for network in replica.networks}))


def compose_services(
    facts: FactIndex, states: Mapping[PeerName, str], attached: Iterable[AttachedContainer]
) -> list[ComposeService]:
    """Return the services by project and name. The arguments are from `core.views.containers`. O(containers)."""
    by_holder = {(item.peer, holder): item for item in attached for holder in item.holders}
    network_at = {
        (item.peer, cidr): interface.network
        for item in by_holder.values()
        for interface in item.interfaces
        for cidr in interface.record.addresses
    }
    services: dict[tuple[str, str], list[ServiceReplica]] = {}
    for peer, _, record in all_containers(facts):
        if not (record.project and record.service and peer in states):
            continue
        if record.holders and (container := by_holder.get((peer, record.holders[0]))):
            state, networks = container.state, container.networks
        else:
            # It is stopped, or uses the interfaces of another container.
            state = container_state(record, states[peer])
            shared = (network_at.get((peer, text.rpartition(" ")[2]), "") for text in record.networks)
            networks = tuple(filter(None, shared))
        replica = ServiceReplica(peer, record.name, state, networks, record.has_volume)
        services.setdefault((record.project, record.service), []).append(replica)
    return [ComposeService(project, name, tuple(replicas)) for (project, name), replicas in sorted(services.items())]

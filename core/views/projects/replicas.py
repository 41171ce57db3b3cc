"""Lists the containers of Compose services on all hosts, whether or not they are on our networks."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from core.containers.description import READY, STARTING, STOPPED, UNKNOWN
from core.containers.index import all_containers, is_docker_down, local_containers
from core.defaults import DOCKER_NETWORK
from core.facts.index import FactIndex
from core.facts.types import AttachmentRecord, ContainerRecord, LocalContainerRecord
from core.types import PeerName
from core.views.containers import (
    COMPLETED,
    CONNECTED,
    RESTARTING,
    THIS_HOST,
    UNREACHABLE,
    container_state,
    described_network,
)

HostStates = Mapping[PeerName, str]
"""From `core.views.containers.routed_states`."""


class ServiceReplica(NamedTuple):
    """One container of a Compose service. It may be stopped.

    Each view creates thousands, and a frozen dataclass takes several times as long for that.
    """

    peer: PeerName
    ident: str
    """Its ID, if it has a `record`."""
    name: str
    project: str
    service: str
    state: str
    """As `weave ls` shows it; `UNKNOWN` for a container on Docker's own networks whose fact has no state."""
    is_running: bool
    """When its host last reported, it ran or was about to restart."""
    has_volume: bool
    exit_code: int
    has_crashed: bool
    record: ContainerRecord | None = None
    """None unless it is, or was, on our networks."""
    networks: tuple[str, ...] = ()
    """Those of our networks that it is on now."""
    bridges: tuple[str, ...] = ()
    """The user-defined bridges that it is on now."""
    start_error: str = ""
    """The category of the error with which its last start has failed."""
    needs: tuple[str, ...] = ()
    """The DNS names of the services that it depends on, as far as they are known."""
    has_own_network: bool = False
    """It is known to run with interfaces of its own, unlike a sidecar or a container on the host's network."""

    @property
    def is_serving(self) -> bool:
        """Whether it runs on a host that this one reaches."""
        return self.is_running and self.state != UNREACHABLE

    @property
    def is_replicated(self) -> bool:
        """Whether its label says that it is meant to run on several hosts."""
        return self.record is not None and self.record.is_replicated

    def dependencies(self, domain: str) -> list[str]:
        """Return the services that it depends on, in lower case."""
        return [name.removesuffix(f".{domain.lower()}") for name in self.needs]


def service_replicas(facts: FactIndex, states: HostStates, waiting: Collection[str]) -> Iterator[ServiceReplica]:
    """Yield the replicas on the hosts that have not been removed. `waiting` are local interfaces that are not up."""
    local = {(peer, record.name): record for peer, record in local_containers(facts) if peer in states}
    for peer, ident, record in all_containers(facts):
        beside = local.pop((peer, record.name), None)
        if not (record.project and record.service and peer in states):
            continue
        state = container_state(record, states[peer])
        if state == READY and states[peer] == THIS_HOST and any(holder in waiting for holder in record.holders):
            state = STARTING
        yield ServiceReplica(
            *(peer, ident, record.name, record.project, record.service, state),
            is_running=record.state != STOPPED or record.is_crash_looping,
            has_volume=record.has_volume,
            exit_code=record.exit_code,
            has_crashed=record.has_crashed,
            record=record,
            networks=_networks(facts, peer, record),
            bridges=() if beside is None else beside.bridges,
            start_error=record.start_error,
            needs=record.needs,
            has_own_network=bool(record.holders),
        )
    for (peer, _), other in local.items():
        if other.project and other.service:
            yield _off_network(peer, other, is_current=is_reached(states, peer) and not is_docker_down(facts, peer))


def is_reached(states: HostStates, peer: PeerName) -> bool:
    """Return whether a host is this one, or connected to it."""
    return states.get(peer) in (THIS_HOST, CONNECTED)


def _networks(facts: FactIndex, peer: PeerName, record: ContainerRecord) -> tuple[str, ...]:
    """Return the names of a container's networks. A sidecar has the addresses of another container."""
    named = facts.summary(peer, AttachmentRecord, _named_networks)
    described = facts.summary(peer, ContainerRecord, _described_networks)
    cidrs = record.addresses or [text.rpartition(" ")[2] for text in record.networks]
    return tuple(sorted({named.get(cidr) or described.get(cidr, DOCKER_NETWORK) for cidr in cidrs}))


def _named_networks(attachments: Iterable[tuple[str, AttachmentRecord]]) -> Mapping[str, str]:
    """Return the network of each of a host's addresses, if that spans hosts by name."""
    return {cidr: record.network for _, record in attachments if record.network for cidr in record.addresses}


def _described_networks(containers: Iterable[tuple[str, ContainerRecord]]) -> Mapping[str, str]:
    """Return the network of each of a host's addresses, by the fact of the container that has it."""
    return {cidr: described_network(record, (cidr,)) for _, record in containers for cidr in record.addresses}


def _off_network(peer: PeerName, record: LocalContainerRecord, *, is_current: bool) -> ServiceReplica:
    """Only Docker shows the state of such a container, because it has no attachment that would end with it."""
    is_running = record.state not in (STOPPED, UNKNOWN) or bool(record.bridges) or record.is_crash_looping
    state = RESTARTING if record.is_crash_looping else record.state
    if record.has_succeeded:
        state = COMPLETED
    elif state != UNKNOWN and not is_current:
        state = UNREACHABLE
    return ServiceReplica(
        *(peer, "", record.name, record.project, record.service, state),
        is_running=is_running,
        has_volume=record.has_volume,
        exit_code=record.exit_code,
        has_crashed=record.has_crashed,
        bridges=record.bridges,
        start_error=record.start_error,
        needs=record.needs,
        has_own_network=record.has_own_network,
    )

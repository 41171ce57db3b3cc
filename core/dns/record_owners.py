"""Finds the container behind a DNS record, and the Compose projects that reserve a name. `core.dns.zone` calls it.

The records that a container gets when it is attached follow its state, and so do those of services. Records from
`weave dns-add` do not.
"""

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from core.containers.description import READY
from core.containers.index import current_hosts, state_at, state_of
from core.context import Context
from core.defaults import COMPOSE_PROJECT, IFNAME
from core.dns.fqdn import is_within, key_of, problem_of
from core.dns.placed_names import PlacedNames
from core.dns.records import EXPORTED, is_in_network, network_key, records_of, zone_key
from core.dns.withheld_names import WithheldNames
from core.facts.causes import Cause
from core.facts.derived import Index, Memo
from core.facts.keys import attachment_key, read_workload_key, workload_key
from core.facts.types import AttachmentRecord, ContainerRecord, NameRecord, WorkloadRecord
from core.types import PeerName

PROJECT_LABEL = f"{COMPOSE_PROJECT}="
Described = ContainerRecord | WorkloadRecord


class Owner(NamedTuple):
    """What a record inherits from its container."""

    state: str = READY
    project: str = ""
    group: str = ""


class RecordOwners:
    """The containers of all hosts, as far as DNS depends on them."""

    def __init__(self, context: Context) -> None:
        self._context = context
        facts, kinds = context.facts, (ContainerRecord, WorkloadRecord)
        self._by_holder: Index[tuple[PeerName, str], Described] = Index(facts, kinds, _holders_of, keeps_changes=True)
        self._reserved = Index(facts, (ContainerRecord,), self._reserved_names, keeps_changes=True)
        self._needed = Index(facts, (ContainerRecord,), self._needed_names, keeps_changes=True)
        self._current_hosts = Memo(facts, partial(current_hosts, facts))
        self._current, self._removed = self._current_hosts(), context.removed_peers()

    def refresh(self) -> list[str]:
        """Process changed facts; return the names whose answers may have changed."""
        facts, current, removed = self._context.facts, self._current_hosts(), self._context.removed_peers()
        names = [*self._reserved.take_changes(), *self._needed.take_changes()]
        if current is not self._current or removed is not self._removed:
            names += (
                zone_key(record) for peer in sorted(current ^ self._current) for record in records_of(facts, peer)
            )
            names += (*self._reserved, *self._needed)
            self._current, self._removed = current, removed
        changed = self._by_holder.take_changes()
        for peer in dict.fromkeys(peer for peer, _ in changed) if changed else ():
            names += (zone_key(record) for record in records_of(facts, peer) if (peer, record.container) in changed)
        return list(dict.fromkeys(names))

    def of(self, peer: PeerName, record: NameRecord) -> Owner:
        """Return what a record of a host inherits from its container."""
        if record.container == EXPORTED:
            return Owner(state_at(self._context.facts, peer, record.address))
        if record.why.cause is not Cause.ATTACH:
            return Owner()
        container = self._container(peer, record.container)
        if container is not None:
            return Owner(state_of(container), container.project, container.group)
        # A container that its host does not track has only the labels for network policy.
        workload = self._context.facts.get(peer, workload_key(record.container), WorkloadRecord)
        labels = (label for label in (() if workload is None else workload.labels) if label.startswith(PROJECT_LABEL))
        return Owner(project=next(labels, "").removeprefix(PROJECT_LABEL))

    def is_placed(self, peer: PeerName, record: NameRecord, placed: PlacedNames) -> bool:
        """Return whether a record is on a named network, and of a service that this host has placed on its host."""
        container = self._container(peer, record.container) if is_in_network(record) else None
        return container is not None and placed.includes(peer, container.project, container.service)

    def is_withheld(self, peer: PeerName, record: NameRecord, withheld: WithheldNames) -> bool:
        """Return whether a record is of a Compose service that would have the wrong data for this host's clients."""
        container = self._container(peer, record.container) if withheld and record.why.cause is Cause.ATTACH else None
        if container is None:
            return False
        attachment = self._context.facts.get(peer, attachment_key(record.container, IFNAME), AttachmentRecord)
        return withheld.includes(peer, container.project, container.service, attachment.network if attachment else "")

    def projects_reserving(self, name: str) -> tuple[str, ...]:
        """Return the projects that reserve a name, ascending. Unreachable hosts count until they are removed."""
        return self._projects(self._reserved, name)

    def projects_needing(self, name: str) -> tuple[str, ...]:
        """Return the projects that depend on a service with a name, by the same rules."""
        return self._projects(self._needed, name)

    def _container(self, peer: PeerName, holder: str) -> ContainerRecord | None:
        """Return the container that is attached under an identity."""
        records = self._by_holder[peer, holder] if peer in self._current else {}
        containers = {fact: record for fact, record in records.items() if isinstance(record, ContainerRecord)}
        return containers[max(containers)] if containers else None

    def _projects(self, index: Index[str, ContainerRecord], name: str) -> tuple[str, ...]:
        claims = index[name].items()
        projects = {it.project for (peer, _), it in claims if peer in self._current and peer not in self._removed}
        return tuple(sorted(projects))

    def _reserved_names(self, _peer: PeerName, _key: str, container: ContainerRecord) -> Iterator[str]:
        return self._keys(container.reserved)

    def _needed_names(self, _peer: PeerName, _key: str, container: ContainerRecord) -> Iterator[str]:
        return self._keys(container.needs)

    def _keys(self, names: tuple[str, ...]) -> Iterator[str]:
        """Yield the zone's keys of the valid ones among names that any peer may have written."""
        domain = self._context.config.domain
        valid = (name for name in names if not problem_of(name))
        return (key_of(name) if is_within(name, domain) else network_key(name) for name in valid)


def _holders_of(peer: PeerName, key: str, record: Described) -> list[tuple[PeerName, str]]:
    """Return whose DNS records may inherit from a fact. Any container may be behind an exported service."""
    holders = (*record.holders, EXPORTED) if isinstance(record, ContainerRecord) else (read_workload_key(key),)
    return [(peer, holder) for holder in holders]

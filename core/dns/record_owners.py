"""Finds the container behind a DNS record, and the Compose projects that reserve a name. `core.dns.zone` calls it.

The records that a container gets when it is attached follow its state, and so do those of services. Records from
`weave dns-add` do not.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from core.containers.description import READY
from core.containers.index import ContainerIndex, state_of
from core.context import Context
from core.defaults import COMPOSE_PROJECT
from core.dns.fqdn import is_within, key_of, problem_of
from core.dns.placed_names import PlacedNames
from core.dns.records import EXPORTED, Record, is_in_network, network_key, zone_key
from core.facts.causes import Cause
from core.facts.keys import read_workload_key, workload_key
from core.facts.types import NameRecord, WorkloadRecord
from core.types import PeerName

PROJECT_LABEL = f"{COMPOSE_PROJECT}="
Claims = dict[str, dict[tuple[PeerName, str], str]]
"""For each name, the containers that reserve or need it, with their projects."""


class Owner(NamedTuple):
    """What a record inherits from its container."""

    state: str = READY
    project: str = ""
    group: str = ""


class RecordOwners:
    """The containers of all hosts, as far as DNS depends on them."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._index = ContainerIndex(context.facts)
        self._workload_keys = context.facts.watch_keys((WorkloadRecord,))
        self._reserved: Claims = {}
        self._needed: Claims = {}
        self._removed = context.removed_peers()

    def refresh(self, records: Mapping[PeerName, Mapping[str, Record]]) -> list[str]:
        """Process changed facts; return the names whose answers may have changed. `records` are those of all hosts."""
        names: list[str] = []
        holders = {peer: dict.fromkeys(map(read_workload_key, keys)) for peer, keys in self._workload_keys.items()}
        self._workload_keys.clear()
        for peer, ident, container in self._index.refresh():
            holders.setdefault(peer, {}).update(dict.fromkeys((*container.holders, EXPORTED)))
            now = self._index.get(peer, ident)
            for name in self._keys((*container.reserved, *container.needs)):
                for claims, claimed in ((self._reserved, now and now.reserved), (self._needed, now and now.needs)):
                    is_claimed = now is not None and name in self._keys(claimed or ())
                    _set_claim(claims, name, (peer, ident), now.project if now and is_claimed else None)
                names.append(name)
        for peer, changed in holders.items():
            names += (zone_key(record) for record in records.get(peer, {}).values() if record.container in changed)
        if (removed := self._context.removed_peers()) is not self._removed:
            self._removed = removed
            names += (*self._reserved, *self._needed)
        return names

    def of(self, peer: PeerName, record: NameRecord) -> Owner:
        """Return what a record of a host inherits from its container."""
        if record.container == EXPORTED:
            return Owner(self._index.state_at(peer, record.address))
        if record.why.cause is not Cause.ATTACH:
            return Owner()
        container = self._index.of_holder(peer, record.container)
        if container is not None:
            return Owner(state_of(container), container.project, container.group)
        # Hosts of version 0.7.0 publish only the labels for network policy.
        workload = self._context.facts.get(peer, workload_key(record.container), WorkloadRecord)
        labels = (label for label in (() if workload is None else workload.labels) if label.startswith(PROJECT_LABEL))
        return Owner(project=next(labels, "").removeprefix(PROJECT_LABEL))

    def is_placed(self, peer: PeerName, record: NameRecord, placed: PlacedNames) -> bool:
        """Return whether a record is on a named network, and of a service that this host has placed on its host."""
        container = self._index.of_holder(peer, record.container) if is_in_network(record) else None
        return container is not None and placed.includes(peer, container.project, container.service)

    def projects_reserving(self, name: str) -> tuple[str, ...]:
        """Return the projects that reserve a name, ascending. Unreachable hosts count until they are removed."""
        return self._projects(self._reserved, name)

    def projects_needing(self, name: str) -> tuple[str, ...]:
        """Return the projects that depend on a service with a name, by the same rules."""
        return self._projects(self._needed, name)

    def _projects(self, claims: Claims, name: str) -> tuple[str, ...]:
        if name not in claims:
            return ()
        projects = (project for (peer, _), project in claims[name].items() if peer not in self._removed)
        return tuple(sorted(dict.fromkeys(projects)))

    def _keys(self, names: tuple[str, ...]) -> Iterator[str]:
        """Yield the zone's keys of the valid ones among names that any peer may have written."""
        domain = self._context.config.domain
        valid = (name for name in names if not problem_of(name))
        return (key_of(name) if is_within(name, domain) else network_key(name) for name in valid)


def _set_claim(claims: Claims, name: str, container: tuple[PeerName, str], project: str | None) -> None:
    """Record a container's claim to a name, or with None that it has none."""
    projects = claims.setdefault(name, {})
    if project is None:
        projects.pop(container, None)
    else:
        projects[container] = project
    if not projects:
        del claims[name]

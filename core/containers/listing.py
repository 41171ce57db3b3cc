"""Lists the containers of all hosts that share labels, and pushes changes to the discovery socket.

The list is a function of the facts and of which hosts are present, by the rule that DNS uses (`core.dns.zone`). This
host's other attached containers are included as hidden entries, because some reverse proxies inspect themselves.

A reverse proxy deletes every route that the list lacks, so nothing is pushed until a starting agent has caught up, and
has heard from the hosts whose containers it knew before. Until then, the socket serves its previous list.
"""

import contextlib
from collections.abc import Iterator
from functools import partial
from typing import Protocol

from core.component import Component
from core.containers.description import STOPPED, ListedContainer
from core.containers.index import current_hosts, state_of
from core.context import Context
from core.defaults import COMPOSE_PROJECT, COMPOSE_SERVICE, DOCKER_NETWORK
from core.effects import ListContainers
from core.events import ListingRequested
from core.facts.derived import Index, Memo
from core.facts.keys import container_key, labels_key, read_container_key, read_labels_key
from core.facts.types import ContainerRecord, LabelsRecord
from core.ordered_set import OrderedSet
from core.types import PeerName, cidr_of

TIMER = "listing"
RECONNECT_MS = 15_000
"""How long a starting agent waits for hosts with listed containers. Peers redial it within that time."""
ID_SIZE = 64
ContainerId = tuple[PeerName, str]
"""A host, and Docker's ID of one of its containers."""
Described = ContainerRecord | LabelsRecord


class Presence(Protocol):
    """Which hosts count; see `core.dns.zone`."""

    has_caught_up: bool

    def is_present(self, peer: PeerName) -> bool:
        """Return whether a host is reachable, or was a moment ago."""


class Listing(Component):
    """The state that was last pushed to the discovery socket. It costs nothing until it is requested."""

    timers = (TIMER,)

    def __init__(self, context: Context, zone: Presence) -> None:
        self._context = context
        self._zone = zone
        self._sharing: Index[PeerName, LabelsRecord] | None = None
        """The shared labels by host; None until the list is requested."""
        self._by_container: Index[ContainerId, Described] | None = None
        self._current_hosts = Memo(context.facts, partial(current_hosts, context.facts))
        self._listed_hosts: frozenset[PeerName] | None = None
        """The hosts whose containers were pushed; None before the first push."""
        self._pushed: dict[ContainerId, ListedContainer] = {}
        self._has_waited = False

    def requested(self, _event: ListingRequested) -> None:
        """Begin to maintain the list."""
        facts = self._context.facts
        if self._sharing is None:
            self._sharing = Index(facts, (LabelsRecord,), lambda peer, _key, _record: (peer,))
            self._by_container = Index(facts, (ContainerRecord, LabelsRecord), _container_of, keeps_changes=True)
            self._context.timer(TIMER, RECONNECT_MS)

    def timer(self, _name: str) -> None:
        """Stop waiting for hosts that have not reconnected."""
        self._has_waited = True

    def facts_changed(self) -> None:
        """Push the changes. O(hosts that share labels, and the containers that have changed, come or gone)."""
        if self._sharing is None or self._by_container is None:
            return
        hosts = self._current_hosts().intersection((self._context.me, *self._sharing))
        is_first = self._listed_hosts is None
        changed = OrderedSet(self._by_container.take_changes())
        if is_first and not self._is_complete(hosts):
            return
        present = frozenset(filter(self._zone.is_present, sorted(hosts)))
        for peer in sorted(present ^ (self._listed_hosts or frozenset())):
            changed.add_all(self._containers_of(peer))
        self._listed_hosts = present
        updated: list[ListedContainer] = []
        removed: list[str] = []
        for peer, ident in changed:
            before = self._pushed.pop((peer, ident), None)
            if peer in present and (entry := self._entry(peer, ident)):
                self._pushed[peer, ident] = entry
                if entry != before:
                    updated.append(entry)
            elif before is not None:
                removed.append(before.id)
        if is_first or updated or removed:
            self._context.emit(ListContainers(tuple(updated), tuple(removed)))

    def _containers_of(self, peer: PeerName) -> list[ContainerId]:
        return [(peer, read_container_key(key)) for key, _ in self._context.facts.of(peer, ContainerRecord)]

    def _entry(self, peer: PeerName, ident: str) -> ListedContainer | None:
        record = self._context.facts.get(peer, container_key(ident), ContainerRecord)
        if record is None or record.state == STOPPED or not (addresses := tuple(_addresses(record))):
            return None
        shared = self._context.facts.get(peer, labels_key(ident), LabelsRecord)
        if shared is None and peer != self._context.me:
            return None
        labels, ports = ((), ()) if shared is None else (tuple(_labels(record, shared)), shared.ports)
        return ListedContainer(listed_id(peer, ident), record.name, state_of(record), addresses, labels, ports)

    def _is_complete(self, hosts: frozenset[PeerName]) -> bool:
        if not self._zone.has_caught_up:
            return False
        removed = self._context.removed_peers()
        absent = [peer for peer in sorted(hosts) if not self._zone.is_present(peer) and peer not in removed]
        return self._has_waited or not any(self._entry(*item) for peer in absent for item in self._containers_of(peer))


def listed_id(peer: PeerName, ident: str) -> str:
    """Return an ID that begins like Docker's and ends with the peer name. Cloned hosts have containers with one ID."""
    suffix = peer.replace(":", "")
    return ident[: ID_SIZE - len(suffix)] + suffix


def _container_of(peer: PeerName, key: str, record: Described) -> tuple[ContainerId]:
    return ((peer, read_labels_key(key) if isinstance(record, LabelsRecord) else read_container_key(key)),)


def _addresses(record: ContainerRecord) -> Iterator[tuple[str, str]]:
    """Yield the network and CIDR of each valid address. Any peer may have written them."""
    for text in record.networks or (f"{DOCKER_NETWORK} {cidr}" for cidr in record.addresses):
        network, _, cidr = text.rpartition(" ")
        with contextlib.suppress(ValueError):
            yield network, str(cidr_of(cidr))


def _labels(record: ContainerRecord, shared: LabelsRecord) -> Iterator[tuple[str, str]]:
    """Yield the shared labels, and those by which reverse proxies merge the replicas of a Compose service."""
    yield from zip(shared.keys, shared.values, strict=False)
    compose = ((COMPOSE_PROJECT, record.project), (COMPOSE_SERVICE, record.service))
    yield from ((key, value) for key, value in compose if value and key not in shared.keys)

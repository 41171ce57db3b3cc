"""Lists the containers of all hosts that share labels, and pushes changes to the discovery socket.

The list is a function of the facts and of which hosts are present, by the rule that DNS uses (`core.dns.zone`). This
host's other attached containers are included as hidden entries, because some reverse proxies inspect themselves.

A reverse proxy deletes every route that the list lacks, so nothing is pushed until a starting agent has caught up, and
has heard from the hosts whose containers it knew before. Until then, the socket serves its previous list.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Protocol

from core.component import Component
from core.containers.description import STOPPED, ListedContainer
from core.containers.index import ContainerIndex, state_of
from core.context import Context
from core.defaults import COMPOSE_PROJECT, COMPOSE_SERVICE, DOCKER_NETWORK
from core.effects import ListContainers
from core.events import ListingRequested
from core.facts.keys import labels_key, read_labels_key
from core.facts.types import ContainerRecord, LabelsRecord
from core.ordered_set import OrderedSet
from core.types import PeerName, cidr_of

TIMER = "listing"
RECONNECT_MS = 15_000
"""How long a starting agent waits for hosts with listed containers. Peers redial it within that time."""
ID_SIZE = 64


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
        self._index: ContainerIndex | None = None
        self._label_keys: dict[PeerName, OrderedSet[str]] = {}
        self._entries: dict[PeerName, dict[str, ListedContainer]] = {}
        """The containers of all hosts, present or not."""
        self._pushed: dict[PeerName, dict[str, ListedContainer]] | None = None
        """Those of the present hosts; None before the first push."""
        self._has_waited = False

    def requested(self, _event: ListingRequested) -> None:
        """Begin to maintain the list."""
        if self._index is None:
            self._index = ContainerIndex(self._context.facts)
            self._label_keys = self._context.facts.watch_keys((LabelsRecord,))
            self._context.timer(TIMER, RECONNECT_MS)

    def timer(self, _name: str) -> None:
        """Stop waiting for hosts that have not reconnected."""
        self._has_waited = True

    def facts_changed(self) -> None:
        """Push the changes. O(hosts that share labels, and the listed containers of those that have changed)."""
        if self._index is None:
            return
        changed = self._read_changes(self._index)
        is_first = self._pushed is None
        if is_first and not self._is_complete():
            return
        pushed = self._pushed = self._pushed or {}
        present = dict.fromkeys(filter(self._zone.is_present, self._entries))
        updated: list[ListedContainer] = []
        removed: list[str] = []
        for peer in {**pushed, **present}:
            if peer in changed or (peer in pushed) != (peer in present):
                before, now = pushed.pop(peer, {}), dict(self._entries[peer]) if peer in present else {}
                updated += (entry for ident, entry in now.items() if before.get(ident) != entry)
                removed += (entry.id for ident, entry in before.items() if ident not in now)
                if now:
                    pushed[peer] = now
        if is_first or updated or removed:
            self._context.emit(ListContainers(tuple(updated), tuple(removed)))

    def _read_changes(self, index: ContainerIndex) -> OrderedSet[PeerName]:
        """Update the entries from changed facts; return the hosts that they belong to."""
        changed = {(peer, ident): None for peer, ident, _ in index.refresh()}
        changed.update(((peer, read_labels_key(key)), None) for peer, keys in self._label_keys.items() for key in keys)
        self._label_keys.clear()
        for peer, ident in changed:
            entries = self._entries.setdefault(peer, {})
            entry = self._entry(peer, ident, index.get(peer, ident))
            if entry is None:
                entries.pop(ident, None)
            else:
                entries[ident] = entry
            if not entries:
                del self._entries[peer]
        return OrderedSet(peer for peer, _ in changed)

    def _entry(self, peer: PeerName, ident: str, record: ContainerRecord | None) -> ListedContainer | None:
        if record is None or record.state == STOPPED or not (addresses := tuple(_addresses(record))):
            return None
        shared = self._context.facts.get(peer, labels_key(ident), LabelsRecord)
        if shared is None and peer != self._context.me:
            return None
        labels, ports = ((), ()) if shared is None else (tuple(_labels(record, shared)), shared.ports)
        return ListedContainer(listed_id(peer, ident), record.name, state_of(record), addresses, labels, ports)

    def _is_complete(self) -> bool:
        if not self._zone.has_caught_up:
            return False
        absent = [peer for peer in self._entries if not self._zone.is_present(peer)]
        removed = self._context.removed_peers() if absent else {}
        return self._has_waited or all(peer in removed for peer in absent)


def listed_id(peer: PeerName, ident: str) -> str:
    """Return an ID that begins like Docker's and ends with the peer name. Cloned hosts have containers with one ID."""
    suffix = peer.replace(":", "")
    return ident[: ID_SIZE - len(suffix)] + suffix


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

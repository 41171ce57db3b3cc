"""Holds the state of this host's links to directly connected hosts, and tracks which of the links are published.

A published link is replicated to all hosts, which use it to compute routes. A private link is known only to its two
ends, and carries only the traffic between them. Private links reduce the amount of replicated state in a large network;
`core.mesh.connections.sparse_graph` decides which links to publish.
"""

from collections.abc import Mapping

from core.context import Context
from core.facts.derived import Memo
from core.facts.keys import link_key, read_link_key
from core.facts.types import LinkRecord, gone, put
from core.types import PeerName

TINY_MAX = 6
"""The number of hosts up to which link facts are so few that saving some is not worth any delay."""


class OwnLinks:
    """The records of all neighbours, also of those whose connection has ended and is held."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._private: Mapping[PeerName, LinkRecord] = {}
        self._all = Memo(context.facts, self._with_published)
        self.is_sparse = False
        """The network is large, so a new connection is private at first."""
        self.private_version = 0
        """Incremented on every change of a private record."""

    def get(self, peer: PeerName) -> LinkRecord | None:
        return self._private.get(peer) or self._context.facts.get(self._context.me, link_key(peer), LinkRecord)

    def is_private(self, peer: PeerName) -> bool:
        return peer in self._private

    def private(self) -> tuple[PeerName, ...]:
        return tuple(self._private)

    def published(self) -> dict[PeerName, LinkRecord]:
        return {read_link_key(key): record for key, record in self._context.facts.of(self._context.me, LinkRecord)}

    def all(self) -> Mapping[PeerName, LinkRecord]:
        """Return the published and the private records. It is the same object until one of them changes."""
        return self._all(self._private)

    def put(self, peer: PeerName, record: LinkRecord) -> None:
        """Set a record. It stays private or published, as it was.

        A published record is the fact `link/<peer>`. With more than `TINY_MAX` hosts, a new link is private until it
        can carry frames. Every host processes every fact, and this halves the number of facts that adding a host
        causes.
        """
        starts_private = self.is_sparse or (not record.established and len(self._context.facts.peers()) > TINY_MAX)
        if self.is_private(peer) or (starts_private and self.get(peer) is None):
            self._private = {**self._private, peer: record}
            self.private_version += 1
        else:
            self._context.write(put(link_key(peer), record))

    def remove(self, peer: PeerName) -> None:
        if self.is_private(peer):
            self._drop_private(peer)
            self.private_version += 1
        elif self.get(peer) is not None:
            self._context.write(gone(link_key(peer), LinkRecord))

    def publish(self, peer: PeerName) -> None:
        """Publish a link if it is private."""
        if self.is_private(peer):
            self._context.write(put(link_key(peer), self._private[peer]))
            self._drop_private(peer)

    def withdraw(self, peer: PeerName) -> None:
        """Make a connection private, if it is published."""
        record = self.get(peer)
        if record is not None and not self.is_private(peer):
            self.remove(peer)
            self._private = {**self._private, peer: record}

    def _drop_private(self, peer: PeerName) -> None:
        self._private = {other: record for other, record in self._private.items() if other != peer}

    def _with_published(self, private: Mapping[PeerName, LinkRecord]) -> Mapping[PeerName, LinkRecord]:
        return {**self.published(), **private}

"""Indexes which subnets and addresses the named networks use on all hosts, and chooses the subnet of a network.

A network has no fact of its own. Each attachment claims its subnet for its network, so a network exists, and keeps its
subnet, for as long as it has a container. A new network takes the first unclaimed subnet from the hash of its name
onwards, so hosts that cannot reach each other choose the same one unless two names collide (`core.networks.conflicts`).
`--network-range` applies only to new networks.

The claims of removed and revoked hosts do not count, but their addresses are never allocated while they are known.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Iterator
from typing import NamedTuple, TypeVar

from core.context import Context
from core.defaults import EXPOSED_HOLDER, NETWORK_PREFIX
from core.facts.causes import Mark, reason_of
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord
from core.ordered_set import OrderedSet
from core.types import Address, Cidr, PeerName, Subnet, cidr_of, subnet_of

K = TypeVar("K")
SUBNET_SIZE = 1 << (32 - NETWORK_PREFIX)


class Claim(NamedTuple):
    """One address of one attachment."""

    peer: PeerName
    holder: str
    network: str
    """Empty for an interface that is on no named network, but whose subnet may overlap one."""
    cidr: Cidr
    at_ms: int
    """When it was attached, on its host's wall clock."""


class Claims:
    """The attachments on named networks, and all others in their range. A changed attachment costs O(1)."""

    def __init__(self, context: Context, released: Callable[[Cidr], None]) -> None:
        """`released` is called with the address of each local attachment on a named network that has been removed."""
        self._context = context
        self._released = released
        self.range = subnet_of(context.config.network_range)
        self._changed_keys = context.facts.watch_keys((AttachmentRecord,))
        self._by_fact: dict[tuple[PeerName, str], tuple[Claim, ...]] = {}
        self._by_network: dict[str, OrderedSet[Claim]] = {}
        self._by_subnet: dict[Subnet, OrderedSet[Claim]] = {}
        self._by_address: dict[Address, OrderedSet[Claim]] = {}
        self._foreign: dict[Subnet, OrderedSet[Claim]] = {}
        """The subnets that users have chosen in the range. A network that overlaps one would not be isolated."""

    def refresh(self) -> None:
        """Process the attachments that have changed."""
        for peer, keys in self._changed_keys.items():
            for key in keys:
                record = self._context.facts.get(peer, key, AttachmentRecord)
                for claim in self._by_fact.pop((peer, key), ()):
                    self._remove(claim)
                    if record is None and claim.network and peer == self._context.me:
                        self._released(claim.cidr)
                if record is not None:
                    self._add(peer, key, record)
        self._changed_keys.clear()

    def is_used(self, address: Address) -> bool:
        """Return whether any known attachment has an address."""
        return address in self._by_address

    def has_network(self, network: str) -> bool:
        """Return whether any known attachment is on a network."""
        return network in self._by_network

    def subnet_for(self, network: str) -> Subnet | None:
        """Return the subnet for a new container of a network; None if the range is full. O(its containers).

        Of several, the lowest that no other network uses is preferred, so that recreating containers ends a conflict.
        """
        ignored = self._ignored()
        own = OrderedSet(it.cidr.subnet for it in self._by_network.get(network, ()) if it.peer not in ignored)
        if len(own) > 1:
            return min(own, key=lambda subnet: (self._is_taken(subnet, network, ignored), subnet))
        free = (subnet for subnet in candidates(self.range, network) if not self._is_taken(subnet, network, ignored))
        return next(iter(own), None) or next(free, None)

    def current(self) -> list[Claim]:
        """Return the claims that count, in no particular order. O(claims)."""
        ignored = self._ignored() if self._by_network else None
        claims = (claim for claims in self._by_fact.values() for claim in claims)
        return [] if ignored is None else [claim for claim in claims if claim.peer not in ignored]

    def _ignored(self) -> Collection[PeerName]:
        context = self._context
        return OrderedSet(peer for peer in (*context.removed_peers(), *context.excluded) if peer != context.me)

    def _is_taken(self, subnet: Subnet, network: str, ignored: Collection[PeerName]) -> bool:
        others = [claim for claim in self._by_subnet.get(subnet, ()) if claim.network != network]
        others += (claim for other, claims in self._foreign.items() if overlaps(other, subnet) for claim in claims)
        return any(claim.peer not in ignored for claim in others)

    def _add(self, peer: PeerName, key: str, record: AttachmentRecord) -> None:
        holder = read_attachment_key(key)[0]
        # Any subnet of a network's size may be that of a network from an earlier range.
        cidrs = (
            cidr
            for cidr in map(cidr_of, record.addresses)
            if record.network or cidr.prefix == NETWORK_PREFIX or overlaps(cidr.subnet, self.range)
        )
        claims = tuple(OrderedSet(Claim(peer, holder, record.network, cidr, record.at_ms) for cidr in cidrs))
        if claims:
            self._by_fact[peer, key] = claims
        # An exposed host joins a network on purpose, and an adopted endpoint has only lost the name of its network.
        is_member = holder == EXPOSED_HOLDER or (not record.netns and Mark.FOUND in reason_of(record.why).marks)
        for claim in claims:
            self._by_address.setdefault(claim.cidr.address, OrderedSet()).add(claim)
            if claim.network:
                self._by_network.setdefault(claim.network, OrderedSet()).add(claim)
                self._by_subnet.setdefault(claim.cidr.subnet, OrderedSet()).add(claim)
            elif not is_member:
                self._foreign.setdefault(claim.cidr.subnet, OrderedSet()).add(claim)

    def _remove(self, claim: Claim) -> None:
        _discard(self._by_address, claim.cidr.address, claim)
        _discard(self._by_network, claim.network, claim)
        _discard(self._by_subnet, claim.cidr.subnet, claim)
        _discard(self._foreign, claim.cidr.subnet, claim)


def candidates(whole: Subnet, network: str) -> Iterator[Subnet]:
    """Yield all subnets of the range, in the order in which a network tries them. All versions must agree on it."""
    count = whole.size // SUBNET_SIZE
    first = int.from_bytes(hashlib.sha256(network.encode(errors="replace")).digest()[:8])
    for index in range(count):
        yield Subnet(Address(whole.lo + (first + index) % count * SUBNET_SIZE), NETWORK_PREFIX)


def overlaps(one: Subnet, other: Subnet) -> bool:
    """Return whether two subnets have an address in common."""
    return one.lo < other.hi and other.lo < one.hi


def _discard(index: dict[K, OrderedSet[Claim]], key: K, claim: Claim) -> None:
    if key in index:
        index[key].discard(claim)
        if not index[key]:
            del index[key]

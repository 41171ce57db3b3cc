"""Indexes which subnets and addresses the named networks use on all hosts, and chooses the subnet of a network.

A network has no fact of its own. Each attachment claims its subnet for its network, so a network exists, and keeps its
subnet, for as long as it has a container. A new network takes the first unclaimed subnet from the hash of its name
onwards, so hosts that cannot reach each other choose the same one unless two names collide (`core.networks.conflicts`).
`--network-range` applies only to new networks.

The claims of removed and revoked hosts do not count, but their addresses are never allocated while they are known.
"""

import hashlib
from collections.abc import Callable, Iterator
from itertools import filterfalse
from typing import NamedTuple

from core.context import Context
from core.defaults import EXPOSED_HOLDER, NETWORK_PREFIX
from core.facts.causes import Mark, reason_of
from core.facts.derived import Index, Memo
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord
from core.types import Address, Cidr, PeerName, Subnet, cidr_of, subnet_of

SUBNET_SIZE = 1 << (32 - NETWORK_PREFIX)
FOREIGN = ""
"""The network of the subnets that users have chosen in the range. A network that overlaps one would not be isolated."""


class AddressClaim(NamedTuple):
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
        facts, kinds = context.facts, (AttachmentRecord,)
        self._claims = Index(facts, kinds, self._claims_of, keeps_changes=True)
        self._by_address = Index(facts, kinds, lambda *fact: [claim.cidr.address for claim in self._claims_of(*fact)])
        self._by_use = Index(facts, kinds, self._uses_of)
        self._subnets = Memo(facts, self._find_subnets)

    def release_removed(self) -> None:
        """Call `released` for the local attachments that have been removed."""
        context = self._context
        for claim, had in self._claims.take_changes().items():
            keys = [key for _, key in had] if claim.network and claim.peer == context.me else []
            if any(context.facts.get(context.me, key, AttachmentRecord) is None for key in keys):
                self._released(claim.cidr)

    def is_used(self, address: Address) -> bool:
        """Return whether any known attachment has an address."""
        return address in self._by_address

    def has_network(self, network: str) -> bool:
        """Return whether any known attachment is on a network. O(networks)."""
        return any(name == network for name, _ in self._by_use)

    def subnet_for(self, network: str) -> Subnet | None:
        """Return the subnet for a new container of a network; None if the range is full. O(networks).

        Of several, the lowest that no other network uses is preferred, so that recreating containers ends a conflict.
        """
        subnets = self._subnets(self._ignored())
        own = subnets.get(network, [])
        if len(own) == 1:
            return own[0]
        taken = {subnet for name, used in subnets.items() if name not in (network, FOREIGN) for subnet in used}

        def is_taken(subnet: Subnet) -> bool:
            return subnet in taken or any(overlaps(other, subnet) for other in subnets.get(FOREIGN, ()))

        if own:
            return min(own, key=lambda subnet: (is_taken(subnet), subnet))
        return next(filterfalse(is_taken, candidates(self.range, network)), None)

    def current(self) -> list[AddressClaim]:
        """Return the claims that count, in no particular order. O(claims)."""
        ignored, has_networks = self._ignored(), any(name != FOREIGN for name, _ in self._by_use)
        return [claim for claim in self._claims if claim.peer not in ignored] if has_networks else []

    def _ignored(self) -> frozenset[PeerName]:
        context = self._context
        return frozenset((*context.removed_peers(), *context.excluded)) - {context.me}

    def _find_subnets(self, ignored: frozenset[PeerName]) -> dict[str, list[Subnet]]:
        subnets: dict[str, list[Subnet]] = {}
        for network, subnet in sorted(self._by_use):
            if not ignored or any(peer not in ignored for peer, _ in self._by_use[network, subnet]):
                subnets.setdefault(network, []).append(subnet)
        return subnets

    def _claims_of(self, peer: PeerName, key: str, record: AttachmentRecord) -> list[AddressClaim]:
        # Any subnet of a network's size may be that of a network from an earlier range.
        return [
            AddressClaim(peer, read_attachment_key(key)[0], record.network, cidr, record.at_ms)
            for cidr in map(cidr_of, record.addresses)
            if record.network or cidr.prefix == NETWORK_PREFIX or overlaps(cidr.subnet, self.range)
        ]

    def _uses_of(self, peer: PeerName, key: str, record: AttachmentRecord) -> list[tuple[str, Subnet]]:
        """Return the network and the subnet of each claim that keeps other networks out of that subnet."""
        # An exposed host joins a network on purpose, and an adopted endpoint has only lost the name of its network.
        is_adopted = not record.netns and Mark.FOUND in reason_of(record.why).marks
        claims = self._claims_of(peer, key, record)
        return [
            (it.network, it.cidr.subnet)
            for it in claims
            if it.network or not (is_adopted or it.holder == EXPOSED_HOLDER)
        ]


def candidates(whole: Subnet, network: str) -> Iterator[Subnet]:
    """Yield all subnets of the range, in the order in which a network tries them. All versions must agree on it."""
    count = whole.size // SUBNET_SIZE
    first = int.from_bytes(hashlib.sha256(network.encode(errors="replace")).digest()[:8])
    for index in range(count):
        yield Subnet(Address(whole.lo + (first + index) % count * SUBNET_SIZE), NETWORK_PREFIX)


def overlaps(one: Subnet, other: Subnet) -> bool:
    """Return whether two subnets have an address in common."""
    return one.lo < other.hi and other.lo < one.hi

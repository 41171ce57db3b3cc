"""Tracks the subnets that are in use inside the address range, so that allocations in a wider subnet can avoid them.

The datapath isolates subnets by address, so a container with an address inside a narrower subnet reaches the containers
of that subnet. By default, containers get addresses from the whole range, in which every other subnet is nested.

A subnet is in use while any host has a lease or an interface in it. Both count, because a lease precedes and outlives
its interface, and only the interface has the subnet of a Docker network that was created with `--ip-range`.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.context import Context
from core.facts.keys import read_attachment_key
from core.facts.types import AddressRecord, AttachmentRecord
from core.ipam.ring.owned_ranges import Range
from core.types import Address, Cidr, PeerName, Subnet, cidr_of

CACHED_MAX = 256
"""Results of `outside` that are kept. Peers choose the ranges that they request."""
SHOWN_MAX = 3
"""Containers that the warning names."""
REMEDY = "to keep them apart, run 'weave set --ipalloc-default-subnet' with a subnet that contains no other"


class NestedSubnets:
    """The subnets in use that are narrower than the address range. A changed lease or interface costs O(1)."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._changed_keys = context.facts.watch_keys((AddressRecord, AttachmentRecord))
        self._subnets_of: dict[tuple[PeerName, str], tuple[Subnet, ...]] = {}
        self._use_counts: dict[Subnet, int] = {}
        self._outside: dict[Range, tuple[Range, ...]] = {}

    def refresh(self) -> None:
        """Process the facts that have changed."""
        for peer, keys in self._changed_keys.items():
            for key in keys:
                self._record((peer, key), tuple(self._read(peer, key)))
        self._changed_keys.clear()

    def outside(self, lo: Address, hi: Address) -> tuple[Range, ...]:
        """Return the parts of `[lo, hi)` that are in no subnet in use, ascending. Subnets with all of it do not count.

        O(subnets log subnets) after a subnet has come into use or gone out of use, and otherwise O(1).
        """
        self.refresh()
        if (lo, hi) not in self._outside:
            if len(self._outside) >= CACHED_MAX:
                self._outside.clear()
            self._outside[lo, hi] = tuple(self._find_outside(lo, hi))
        return self._outside[lo, hi]

    def around(self, cidr: Cidr) -> Iterator[Subnet]:
        """Yield the subnets in use that contain an address and are narrower than its own, the widest first."""
        self.refresh()
        for prefix in range(cidr.prefix + 1, cidr.subnet.width) if self._use_counts else ():
            if (subnet := Cidr(cidr.address, prefix).subnet) in self._use_counts:
                yield subnet

    def warnings(self) -> tuple[str, ...]:
        """Return a warning if local interfaces are inside the subnets of others. O(interfaces in nested subnets)."""
        self.refresh()
        facts = self._context.facts
        attached = {
            subnet: None
            for (peer, key), subnets in self._subnets_of.items()
            if facts.get(peer, key, AttachmentRecord) is not None
            for subnet in subnets
        }
        intruders = []
        for key, record in facts.of(self._context.me, AttachmentRecord) if attached else ():
            own = self._subnets_of.get((self._context.me, key), ())
            for cidr in _cidrs_of(record):
                if subnet := next((item for item in self.around(cidr) if item in attached and item not in own), None):
                    intruders.append(f"{cidr} of {read_attachment_key(key)[0]} is inside {subnet}")
        if not intruders:
            return ()
        more = f", and {len(intruders) - SHOWN_MAX} more" if len(intruders) > SHOWN_MAX else ""
        return (f"some subnets are not isolated: {', '.join(intruders[:SHOWN_MAX])}{more}; {REMEDY}",)

    def _find_outside(self, lo: Address, hi: Address) -> Iterator[Range]:
        at = lo
        for subnet in sorted(self._use_counts):
            if subnet.lo < hi and at < subnet.hi and not (subnet.lo <= lo and hi <= subnet.hi):
                if at < subnet.lo:
                    yield at, subnet.lo
                at = subnet.hi
        if at < hi:
            yield at, hi

    def _read(self, peer: PeerName, key: str) -> Iterator[Subnet]:
        """Yield the nested subnets of a fact. A single address is no subnet: there may be one for each container."""
        facts, universe = self._context.facts, self._context.config.universe
        lease = facts.get(peer, key, AddressRecord)
        attachment = facts.get(peer, key, AttachmentRecord) if lease is None else None
        for cidr in _cidrs_of(attachment) if lease is None else (Cidr(Address(lease.address), lease.prefix),):
            part = None if universe is None else universe.part_at(cidr.address)
            if part is not None and part.prefix < cidr.prefix < part.width:
                yield cidr.subnet

    def _record(self, fact: tuple[PeerName, str], subnets: tuple[Subnet, ...]) -> None:
        for subnet in subnets:
            if subnet not in self._use_counts:
                self._outside.clear()
            self._use_counts[subnet] = self._use_counts.get(subnet, 0) + 1
        for subnet in self._subnets_of.pop(fact, ()):
            self._use_counts[subnet] -= 1
            if not self._use_counts[subnet]:
                del self._use_counts[subnet]
                self._outside.clear()
        if subnets:
            self._subnets_of[fact] = subnets


def _cidrs_of(record: AttachmentRecord | None) -> Iterator[Cidr]:
    return map(cidr_of, () if record is None else record.addresses)

"""Tracks the subnets that are in use inside the address range, so that allocations in a wider subnet can avoid them.

The datapath isolates subnets by address, so a container with an address inside a narrower subnet reaches the containers
of that subnet. By default, containers get addresses from the whole range, in which every other subnet is nested.

A subnet is in use while any host has a lease or an interface in it. Both count, because a lease precedes and outlives
its interface, and only the interface has the subnet of a Docker network that was created with `--ip-range`.
"""

from collections.abc import Iterator

from core.context import Context
from core.facts.derived import Index, Memo
from core.facts.keys import read_attachment_key
from core.facts.types import AddressRecord, AttachmentRecord
from core.ipam.ring.owned_ranges import Range
from core.types import Address, Cidr, PeerName, Subnet, cidr_of
from core.wording.lists import first_items

SHOWN_MAX = 3
"""Containers that the warning names."""
REMEDY = "to keep them apart, run 'weave set --ipalloc-default-subnet' with a subnet that contains no other"
Use = AddressRecord | AttachmentRecord


class NestedSubnets:
    """The subnets in use that are narrower than the address range. A changed lease or interface costs O(1)."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._in_use: Index[Subnet, Use] = Index(context.facts, (AddressRecord, AttachmentRecord), self._subnets_of)
        self._outside = Memo(context.facts, self._find_outside)

    def outside(self, lo: Address, hi: Address) -> tuple[Range, ...]:
        """Return the parts of `[lo, hi)` that are in no subnet in use, ascending. Subnets with all of it do not count.

        O(subnets log subnets), or O(1) if the range and the subnets in use are those of the last call.
        """
        return self._outside(lo, hi)

    def around(self, cidr: Cidr) -> Iterator[Subnet]:
        """Yield the subnets in use that contain an address and are narrower than its own, the widest first."""
        for prefix in range(cidr.prefix + 1, cidr.subnet.width) if any(self._in_use) else ():
            if (subnet := Cidr(cidr.address, prefix).subnet) in self._in_use:
                yield subnet

    def warnings(self) -> tuple[str, ...]:
        """Return a warning if local interfaces are inside the subnets of others. O(interfaces in nested subnets)."""
        facts, in_use = self._context.facts, self._in_use
        attached = {item for item in in_use if any(isinstance(it, AttachmentRecord) for it in in_use[item].values())}
        intruders = []
        for key, record in facts.of(self._context.me, AttachmentRecord) if attached else ():
            own = tuple(self._subnets_of(self._context.me, key, record))
            for cidr in _cidrs_of(record):
                if subnet := next((item for item in self.around(cidr) if item in attached and item not in own), None):
                    intruders.append(f"{cidr} of {read_attachment_key(key)[0]} is inside {subnet}")
        if not intruders:
            return ()
        return (f"some subnets are not isolated: {', '.join(first_items(intruders, SHOWN_MAX))}; {REMEDY}",)

    def _find_outside(self, lo: Address, hi: Address) -> tuple[Range, ...]:
        at, parts = lo, []
        for subnet in sorted(self._in_use):
            if subnet.lo < hi and at < subnet.hi and not (subnet.lo <= lo and hi <= subnet.hi):
                if at < subnet.lo:
                    parts.append((at, subnet.lo))
                at = subnet.hi
        return (*parts, (at, hi)) if at < hi else tuple(parts)

    def _subnets_of(self, _peer: PeerName, _key: str, record: Use) -> Iterator[Subnet]:
        """Yield the nested subnets of a fact. A single address is no subnet: there may be one for each container."""
        universe = self._context.config.universe
        for cidr in _cidrs_of(record):
            part = None if universe is None else universe.part_at(cidr.address)
            if part is not None and part.prefix < cidr.prefix < part.width:
                yield cidr.subnet


def _cidrs_of(record: Use) -> list[Cidr]:
    if isinstance(record, AddressRecord):
        return [Cidr(Address(record.address), record.prefix)]
    return list(map(cidr_of, record.addresses))

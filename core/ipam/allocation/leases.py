"""Tracks which IP addresses are allocated to containers, on this host (`Leases`) and on all others (`RemoteLeases`).

A lease is a replicated record that assigns one address to one holder, usually a container ID. The code calls the holder
an ident. A lease is independent of who owns the surrounding address range: if another host takes over the range, the
container keeps its address. The allocator therefore also checks the leases of other hosts, so that it does not allocate
an address that is in use elsewhere.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable
from dataclasses import replace

from core.context import Context
from core.facts.causes import Reason
from core.facts.index import FactIndex
from core.facts.keys import address_key, read_address_key
from core.facts.types import AddressRecord, AttachmentRecord, gone, put
from core.ipam import slots
from core.ordered_set import OrderedSet
from core.types import Address, Cidr, PeerName

IDENT_SIZE_MAX = 200
"""Bytes. The key of a fact has room for 256, and also holds a prefix and the address."""


class Leases:
    """Addresses by ident, and idents by address.

    This is an incrementally updated view of this host's `ip/…` facts, and their only writer. An address is leased to at
    most one ident.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._version: int | None = None
        self._by_ident: dict[str, tuple[Cidr, ...]] = {}
        self._by_address: dict[Address, str] = {}
        self._sorted: list[Address] = []
        self._is_disputed = False
        self._changed: OrderedSet[Address] | None = None
        self._reserved: OrderedSet[Address] = OrderedSet()
        self.named: list[Address] = []
        """Addresses that existing containers request at startup, ascending. They are allocated to others last."""

    def of(self, ident: str) -> tuple[Cidr, ...]:
        """Return the addresses of an ident, ascending."""
        self._load()
        return self._by_ident.get(ident, ())

    def at(self, address: Address) -> str | None:
        """Return the ident that has an address."""
        self._load()
        return self._by_address.get(address)

    def between(self, lo: int, hi: int) -> list[Address]:
        """Return the addresses in `[lo, hi)` that are leased or reserved, ascending."""
        self._load()
        held = self._sorted[bisect_left(self._sorted, lo) : bisect_left(self._sorted, hi)]
        if not self._reserved:
            return held
        return sorted(dict.fromkeys([*held, *(address for address in self._reserved if lo <= address < hi)]))

    def reserve(self, addresses: Iterable[Address]) -> None:
        """Keep addresses for a request that may get them in a moment. Only in memory."""
        for address in addresses:
            self._reserved.add(address)
            self._record_change(address)

    def unreserve(self, addresses: Iterable[Address]) -> None:
        """End the reservation of addresses."""
        for address in addresses:
            self._reserved.discard(address)
            self._record_change(address)

    def is_reserved(self, address: Address) -> bool:
        """Return whether an address is kept for a request."""
        return address in self._reserved

    def count(self, lo: int, hi: int) -> int:
        """Return how many addresses in `[lo, hi)` are leased or reserved. O(log leases + reserved addresses)."""
        self._load()
        reserved = sum(lo <= address < hi and address not in self._by_address for address in self._reserved)
        return bisect_left(self._sorted, hi) - bisect_left(self._sorted, lo) + reserved

    def changed_addresses(self) -> tuple[Address, ...] | None:
        """Return the addresses leased, released or reserved since the last call; None if any may have changed."""
        self._load()
        changed, self._changed = self._changed, OrderedSet()
        return None if changed is None else tuple(changed)

    def items(self) -> tuple[tuple[Address, str], ...]:
        """Return all pairs of leased address and ident, by address."""
        self._load()
        return tuple((address, self._by_address[address]) for address in self._sorted)

    def take(self, ident: str, cidr: Cidr, why: Reason, at_ms: int | None = None) -> None:
        """Lease a free address to an ident, and record the reason. Costs the same as `drop`.

        An existing lease keeps its record. `at_ms` is the time of the lease on our wall clock; the default is now.
        """
        assert self.at(cidr.address) in (None, ident), f"{cidr} is held by {self.at(cidr.address)}"
        held = self.of(ident)
        if cidr in held:
            return
        record = AddressRecord(cidr.address, cidr.prefix, why, self._context.at.wall_ms if at_ms is None else at_ms)
        self._context.write(put(address_key(ident, cidr.address), record))
        if not self._is_disputed and cidr.address not in self._by_address:
            self._by_ident[ident] = tuple(sorted((*held, cidr)))
            self._by_address[cidr.address] = ident
            insort(self._sorted, cidr.address)
            self._record_change(cidr.address)
            self._version = self._context.facts.version_of_ours(AddressRecord)

    def record(self, ident: str, address: Address) -> AddressRecord | None:
        """Return the fact about an address of an ident."""
        return self._context.facts.get(self._context.me, address_key(ident, address), AddressRecord)

    def set_reason(self, ident: str, cidr: Cidr, why: Reason) -> None:
        """Change the reason of a lease without changing its timestamp."""
        record = self.record(ident, cidr.address)
        assert record is not None, f"{ident} holds {cidr}"
        is_read = self._version == self._context.facts.version_of_ours(AddressRecord)
        self._context.write(put(address_key(ident, cidr.address), replace(record, why=why)))
        if is_read:
            # The holders are unchanged, so the view need not be reloaded.
            self._version = self._context.facts.version_of_ours(AddressRecord)

    def drop(self, ident: str, address: Address) -> None:
        """Release an address of an ident. O(leases), but only to move memory."""
        holder = self.at(address)
        self._context.write(gone(address_key(ident, address), AddressRecord))
        if not self._is_disputed and holder == ident:
            if remaining := tuple(cidr for cidr in self._by_ident.pop(ident) if cidr.address != address):
                self._by_ident[ident] = remaining
            del self._by_address[address]
            del self._sorted[bisect_left(self._sorted, address)]
            self._record_change(address)
            self._version = self._context.facts.version_of_ours(AddressRecord)

    def _record_change(self, address: Address) -> None:
        if self._changed is not None:
            self._changed.add(address)

    def _load(self) -> None:
        """Read our facts again, unless they are as we last read or wrote them."""
        facts = self._context.facts
        version = facts.version_of_ours(AddressRecord)
        if version == self._version:
            return
        self._changed = None
        by_ident: dict[str, list[Cidr]] = {}
        self._by_address = {}
        count = 0
        for key, record in facts.of(self._context.me, AddressRecord):
            count += 1
            ident, _ = read_address_key(key)
            cidr = Cidr(Address(record.address), record.prefix)
            by_ident.setdefault(ident, []).append(cidr)
            self._by_address[cidr.address] = ident
        self._by_ident = {ident: tuple(sorted(cidrs)) for ident, cidrs in by_ident.items()}
        self._sorted = sorted(self._by_address)
        # This host never writes two facts about one address. If there are, the facts are read again after each change.
        self._is_disputed = count != len(self._sorted)
        self._version = version


def is_ident(text: str) -> bool:
    """Return whether a string is a valid ident for a lease."""
    return 0 < len(text.encode("utf-8", "surrogatepass")) <= IDENT_SIZE_MAX and "\0" not in text


def has_container_addresses(facts: FactIndex, peer: PeerName) -> bool:
    """Return whether a host uses an address that depends on its ring. A slot without containers does not count."""
    return facts.summary(peer, AddressRecord, _has_lease) or facts.summary(peer, AttachmentRecord, _has_named_network)


def _has_lease(records: Iterable[tuple[str, AddressRecord]]) -> bool:
    return any(read_address_key(key)[0] != slots.HOLDER for key, _ in records)


def _has_named_network(records: Iterable[tuple[str, AttachmentRecord]]) -> bool:
    return any(record.network for _, record in records)


RemoteLease = tuple[Address, PeerName]


class RemoteLeases:
    """Leased addresses by address and peer. A change costs O(leases of its writer), and moves of memory.

    A host can have leases in ranges that it does not own, if it was removed (`weave rmpeer`) while it was alive, or if
    it was relaunched with another `--ipalloc-range` or `--ipalloc-init` while its containers kept running.

    The leases of removed peers keep no address from being allocated, but `core.ipam.allocation.reuse_order` may defer
    it.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._changed_peers = context.facts.watch(AddressRecord)
        self._by_peer: dict[PeerName, OrderedSet[RemoteLease]] = {}
        self._sorted: list[RemoteLease] = []
        self._version = 0
        for peer in context.facts.peers():
            self._changed_peers.add(peer)

    @property
    def version(self) -> int:
        """Incremented whenever the leases of other hosts change."""
        self._catch_up()
        return self._version

    def between(self, lo: int, hi: int) -> list[RemoteLease]:
        """Return all pairs of address and peer in `[lo, hi)`, ascending. O(log leases + found)."""
        removed = self._context.removed_peers()
        return [lease for lease in self._all_between(lo, hi) if lease[1] not in removed]

    def of_removed_peers(self, lo: int, hi: int) -> list[RemoteLease]:
        """Return the pairs that `between` leaves out, ascending."""
        removed = self._context.removed_peers()
        return [lease for lease in self._all_between(lo, hi) if lease[1] in removed]

    def _all_between(self, lo: int, hi: int) -> list[RemoteLease]:
        self._catch_up()
        start, stop = (bisect_left(self._sorted, (address, "")) for address in (lo, hi))
        return self._sorted[start:stop]

    def _catch_up(self) -> None:
        if not self._changed_peers:
            return
        facts, leases = self._context.facts, self._sorted
        for peer in self._changed_peers:
            old = self._by_peer.pop(peer, OrderedSet())
            records = () if peer == self._context.me else facts.of(peer, AddressRecord)
            new = OrderedSet((Address(record.address), peer) for _, record in records)
            for lease in old:
                if lease not in new:
                    del leases[bisect_left(leases, lease)]
            for lease in new:
                if lease not in old:
                    insort(leases, lease)
            self._version += old != new
            if new:
                self._by_peer[peer] = new
        self._changed_peers.clear()

"""Lets the first host of a network rejoin that network's address allocation after the host was reinstalled.

The first host is launched without peers, so it cannot tell a reinstallation from a new network. If a container starts
before any peer has reconnected, the host takes the whole allocation range for itself. If the former network appears
within ten minutes, this module returns the host to that network's division of the range (its ring).

The addresses that the host allocated in the meantime are kept, and marked as provisional. If another host already uses
one of them, `core.attach.renumbering` gives the local container a new address.

The host abandons its ring only if all of the following are true:

- It was launched without peers and without `--ipalloc-init`.
- Its ring is less than 10 minutes old and has never been shared with another host.
- The other ring has the same IP range, has had several owners, and is not tentative.
"""

from dataclasses import replace
from typing import Protocol

from core.component import Component
from core.context import Context
from core.facts.causes import Mark
from core.facts.keys import founder_key, read_address_key, ring_prefix
from core.facts.types import AddressRecord, FounderRecord, HomeRecord, RingClaim, gone, put
from core.ipam.allocation.allocator import Allocator
from core.ipam.allocation.leases import Leases
from core.ipam.ring.bootstrap import Bootstrap
from core.ipam.ring.ring_membership import ring_id_of
from core.log_level import LogLevel
from core.types import Address, Cidr
from core.wording.peer_names import PeerLabels

TIMER = "founder/window"
WINDOW_MS = 600_000
"""Longer than the other hosts wait between two attempts to connect, which is up to six minutes."""


class CatchesUp(Protocol):
    """This module's view of gossip."""

    has_caught_up: bool


class Founder(Component):
    """The ring that this host has founded alone, if any.

    The host abandons that ring for an older ring if all of these conditions hold:
    - The host was launched without peers and without `--ipalloc-init` (`Config.may_give_way`).
    - The new ring is less than `WINDOW_MS` old.
    - No other host has joined the new ring or was granted a part of it.
    - A member of the older ring is reachable. The older ring covers the same range, and has had several owners.
    - The older ring is not tentative. Otherwise its members join this host's ring (`core.ipam.allocation.first_ring`).

    The two rings have the same ID if the host has kept its peer name and also founded the older ring alone. There is
    then no ring to abandon: the host's earlier records, which its peers send back, show that other hosts own parts of
    the ring. The host's new leases become provisional in either case, and other hosts do not allocate an address that
    they know to be in use.
    """

    timers = (TIMER,)

    def __init__(self, context: Context, allocator: Allocator, gossip: CatchesUp) -> None:
        self._context = context
        self._allocator = allocator
        self._gossip = gossip
        self._until_ms: int | None = None
        """The end of the window, on the monotonic clock."""

    def facts_changed(self) -> None:
        """Record a newly founded ring, and abandon it when an older one appears. Cheap once the window has closed."""
        context, bootstrap = self._context, self._allocator.bootstrap
        if bootstrap is None or bootstrap.ring is None:
            return
        if bootstrap.has_founded and context.config.may_give_way and bootstrap.names == (context.me,):
            bootstrap.has_founded = False
            context.write(put(founder_key(), FounderRecord(bootstrap.ring.ring_id, context.at.wall_ms, False)))
        record = self._open_record()
        if record is None:
            return
        if self._until_ms is None:
            age_ms = context.at.wall_ms - record.at_ms
            left_ms = WINDOW_MS - age_ms if 0 <= age_ms < WINDOW_MS else 0
            self._until_ms = context.at.mono_ms + left_ms
            context.timer(TIMER, left_ms)
        seed = context.config.seed
        is_as_launched = record.ring == bootstrap.ring.ring_id and (seed.mode, seed.count) == ("consensus", 0)
        if not is_as_launched or self._allocator.has_granted or context.at.mono_ms >= self._until_ms:
            self._close()
        elif self._gossip.has_caught_up and self._allocator.may_switch:
            self._switch_if_older_ring(bootstrap)

    def timer(self, _name: str) -> None:
        """Close the window, which makes the ring permanent."""
        self._close()

    def _switch_if_older_ring(self, bootstrap: Bootstrap) -> None:
        """Switch to an older ring if one is known, unless this host's ring has been shared."""
        context, facts = self._context, self._context.facts
        if facts.adopted(context.me) and self._has_had_several_owners(bootstrap, bootstrap.names):
            self._record_rejoining(bootstrap.names)
        elif bootstrap.membership.other_members():
            self._close()
        else:
            reachable_rings = [
                record.ring for peer, _, record in facts.all(HomeRecord) if context.network.reachable(peer)
            ]
            rings = [
                (reachable_rings.count(ring_id_of(bootstrap.universe, names)), names)
                for names in bootstrap.other_ring_ids()
                if self._has_had_several_owners(bootstrap, names)
                and not bootstrap.membership.is_tentative(ring_id_of(bootstrap.universe, names))
            ]
            count, names = max(rings, default=(0, ()))
            if count:
                self._allocator.switch(names)
                self._record_rejoining(names)

    def _has_had_several_owners(self, bootstrap: Bootstrap, names: tuple[str, ...]) -> bool:
        prefix = ring_prefix(ring_id_of(bootstrap.universe, names))
        owners = (claim.owner for _, key, claim in self._context.facts.all(RingClaim) if key.startswith(prefix))
        # A claim without an owner is what remains of a purged one.
        return len(names) > 1 or any(owner not in names for owner in owners)

    def _record_rejoining(self, names: tuple[str, ...]) -> None:
        context = self._context
        context.write(gone(founder_key(), FounderRecord))
        context.timer(TIMER, None)
        mark_leases_provisional(context, self._allocator.leases)
        context.log(
            LogLevel.WARNING,
            "this host was launched without peers and started allocating addresses alone, but an older network, "
            f"first divided among {PeerLabels(context).listed(names)}, uses the same range: this host has joined it. "
            "Containers keep their addresses unless those are already in use there",
        )

    def _open_record(self) -> FounderRecord | None:
        record = self._context.facts.get(self._context.me, founder_key(), FounderRecord)
        return None if record is None or record.is_final else record

    def _close(self) -> None:
        record = self._open_record()
        if record is not None:
            self._context.write(put(founder_key(), replace(record, is_final=True)))


def mark_leases_provisional(context: Context, leases: Leases) -> None:
    """Let the addresses that this host has allocated yield to those of the ring that it has just joined."""
    for key, lease in context.facts.of(context.me, AddressRecord):
        if Mark.ADOPTED not in lease.why.marks:
            cidr = Cidr(Address(lease.address), lease.prefix)
            leases.set_reason(read_address_key(key)[0], cidr, lease.why.marked(Mark.PROVISIONAL))

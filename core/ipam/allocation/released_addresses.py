"""Records the addresses that this host's containers have released, until all other hosts must have heard of that.

A kernel enforces policies by address, and keeps doing so while its agent is stopped or cut off. If it has missed a
release, it gives the address's next holder the access of the former one. `core.ipam.allocation.reuse_order` therefore
avoids the recorded addresses while that is possible.

A failure is noticed late, so every release is recorded while policies exist. The records are facts, so they survive a
restart, and reach a host that is granted the address.

Before a host reuses such an address, it does the following:

- `weave`, and other subnets of `--ipalloc-range`: Uses its other addresses, and waits up to 5 seconds for a block from
  a reachable host.
- A Compose network: Uses the rest of its slots. With fewer than four slots, in a network of up to eight hosts, it waits
  up to 8 seconds for a further one.

These rules apply to both:

- The address of the most recently attached container is reused first, because the unreachable host is least likely to
  know it.
- The records are deleted two to four minutes after all members are reachable.
- A host keeps 1,024 records, or 128 in a network of more than 32 hosts.
"""

from collections.abc import Callable

from core.component import Component
from core.context import Context
from core.facts.derived import Index
from core.facts.keys import released_key
from core.facts.priorities import Priority
from core.facts.removed_peers import departed_peers
from core.facts.types import AttachmentRecord, ReleasedRecord, gone, put
from core.ipam.removal.unreachable_peers import HELD_LINKS_MS
from core.ordered_set import OrderedSet
from core.types import Address, PeerName, cidr_of

TIMER = "released-addresses"
RECORDS_MAX, LARGE_RECORDS_MAX = 1024, 128
"""The records of one host. In a large network, some host is nearly always down, and every host stores all records."""


class ReleasedAddresses(Component):
    """The writer of this host's `ReleasedRecord` facts."""

    timers = (TIMER,)

    def __init__(self, context: Context, has_policies: Callable[[], bool]) -> None:
        self._context = context
        self._has_policies = has_policies
        self._attached = Index(context.facts, (AttachmentRecord,), self._own_addresses, keeps_changes=True)
        self._aged: OrderedSet[str] = OrderedSet()
        """The keys of the records that the last timer has found, if all hosts were reachable then."""
        self._is_timer_set = False

    def facts_changed(self) -> None:
        """Record the addresses that have just been released. O(changed addresses) if there are none."""
        context, changes = self._context, self._attached.take_changes()
        detached = {address: had for address, had in changes.items() if had and address not in self._attached}
        if detached and self._has_policies() and len(context.facts.peers()) > 1:
            for address, had in detached.items():
                self._record(address, min(record.at_ms for record in had.values()))
            self._enforce_limit()
        if not self._is_timer_set and context.facts.of(context.me, ReleasedRecord):
            self._is_timer_set = True
            context.timer(TIMER, HELD_LINKS_MS)

    def timer(self, _name: str) -> None:
        """Delete the records of the last timer, if all hosts were reachable then and now.

        A host that had missed one of those releases would have been noticed as unreachable in between.
        """
        context, aged, self._aged = self._context, self._aged, OrderedSet()
        self._is_timer_set = False
        if self._has_policies() and not context.network.reached.issuperset(other_members(context)):
            return
        for key, _ in tuple(context.facts.of(context.me, ReleasedRecord)):
            if key in aged:
                context.write(gone(key, ReleasedRecord))
            else:
                self._aged.add(key)

    def _own_addresses(self, peer: PeerName, _key: str, record: AttachmentRecord) -> list[Address]:
        return [cidr_of(text).address for text in record.addresses] if peer == self._context.me else []

    def _record(self, address: Address, since_ms: int) -> None:
        """An existing record stays as it is, because a host may still know the earlier holder."""
        context, key = self._context, released_key(address)
        self._aged.discard(key)
        if context.facts.get(context.me, key, ReleasedRecord) is None and context.room_for(Priority.ENDPOINT):
            context.write(put(key, ReleasedRecord(address, since_ms)))

    def _enforce_limit(self) -> None:
        """Delete the records of the addresses that would be reused first anyway."""
        context = self._context
        records = sorted((record.since_ms, key) for key, record in context.facts.of(context.me, ReleasedRecord))
        for _, key in records[LARGE_RECORDS_MAX if context.is_large else RECORDS_MAX :]:
            context.write(gone(key, ReleasedRecord))


def other_members(context: Context) -> list[PeerName]:
    """Return the other hosts that have not left, and were neither removed nor revoked. O(hosts)."""
    ignored = OrderedSet((context.me, *departed_peers(context, context.network.reached), *context.excluded))
    return [peer for peer in context.facts.peers() if peer not in ignored]

"""Chooses this host's short ID, the 12-bit number that identifies it in the datapath, and looks up those of others.

Each host picks a free ID at random. If two pick the same one, the host with the lower peer name (its permanent ID, in
MAC address format) keeps it, and the other picks again.

A host keeps its short ID across restarts, so that no kernel state has to change. If its saved state was lost or rolled
back, it recovers the ID from its own kernel, or from the records that other hosts have replicated.
"""

from collections.abc import Mapping
from functools import partial

from core.context import Context
from core.facts.derived import Memo
from core.facts.index import FactIndex
from core.facts.keys import short_id_key
from core.facts.types import ShortIdRecord, put
from core.persistence.previous_incarnations import previous_facts
from core.types import SHORT_ID_MAX, PeerName, ShortId


class ShortIds:
    """The short IDs of all peers."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self.of_peers = Memo(context.facts, partial(short_ids_of_peers, context.facts))
        self._changes = context.facts.watch(ShortIdRecord)
        self._changes.add(context.me)
        self._own_id: ShortId | None = None
        self._in_kernel: int | None = None

    def mine(self) -> ShortId | None:
        """Return this host's short ID; None if it has none.

        O(short IDs that have changed), or O(peers) if its own has.
        """
        changes, me = self._changes, self._context.me
        if changes:
            facts, number = self._context.facts, self._own_id
            if number is None or me in changes:
                self._own_id = self.of_peers().get(me)
            elif any(
                record.short_id == number
                for peer in changes
                if peer < me
                for _, record in facts.of(peer, ShortIdRecord)
            ):
                self._own_id = None
            changes.clear()
        return self._own_id

    def kernel_dumped(self, number: ShortId | None) -> None:
        """Process the short ID that this host's kernel has, if any."""
        self._in_kernel = number

    def settle(self) -> None:
        """Choose a short ID if this host has none: its former one, or a random free one.

        Call it only when this host knows the short IDs of the others.
        """
        if self.mine() is not None:
            return
        if self._context.facts.get(self._context.me, short_id_key(), ShortIdRecord) is not None:
            self._context.mark("shortids.clash-lost")
        taken = dict.fromkeys(self.of_peers().values())
        for former in (self._in_kernel, self._previous_id()):
            if former is not None and is_short_id(former) and former not in taken:
                self._context.write(put(short_id_key(), ShortIdRecord(former)))
                return
        free = [number for number in range(1, SHORT_ID_MAX + 1) if number not in taken]
        if free:
            self._context.write(put(short_id_key(), ShortIdRecord(self._context.entropy.choice(free))))

    def _previous_id(self) -> int | None:
        """Return this host's short ID from its last incarnation that had one, as far as other hosts know it."""
        short_ids = [body.short_id for _, body in previous_facts(self._context) if isinstance(body, ShortIdRecord)]
        return short_ids[-1] if short_ids else None


def short_ids_of_peers(facts: FactIndex) -> Mapping[PeerName, ShortId]:
    """Return the short ID of every peer that has one. O(peers)."""
    owners: dict[int, PeerName] = {}
    for peer, _, record in facts.all(ShortIdRecord):
        if is_short_id(record.short_id):
            owners.setdefault(record.short_id, peer)
    return {peer: ShortId(number) for number, peer in sorted(owners.items())}


def is_short_id(value: int) -> bool:
    """Return whether a number can be a short ID."""
    return 1 <= value <= SHORT_ID_MAX

"""Defines which free addresses are allocated last, because another host may still associate them with a container.

Both the ring (`core.ipam.ring.owned_ranges`) and the named networks (`core.networks.addresses`) ask this module. An
address without a doubt comes first, and then the others in the order of `Doubt`.

The successor of a first host allocates from the upper half of each subnet first, because a first host that is launched
again starts at the bottom.
"""

from bisect import bisect_left
from collections.abc import Iterable
from enum import Enum, auto

from core.context import Context
from core.facts.types import ReleasedRecord
from core.ipam.allocation.leases import RemoteLeases
from core.ipam.allocation.released_addresses import other_members
from core.types import Address


class Doubt(Enum):
    """Why a free address is deferred, from the least to the most serious."""

    RELEASED = auto()
    """An unreachable host may still grant it the access of its former holder; see `released_addresses`."""
    POSSIBLY_IN_USE = auto()
    """A host last reported it in use, and was then removed (`weave rmpeer` or `--ephemeral`), but it may be alive."""


class ReuseOrder:
    """The deferred addresses, as far as this host knows."""

    def __init__(self, context: Context, remote_leases: RemoteLeases) -> None:
        self._context = context
        self._remote_leases = remote_leases

    def deferred(self, lo: int, hi: int) -> dict[Address, Doubt]:
        """Return the deferred addresses in `[lo, hi)`, in the order in which to allocate them. Some may be in use."""
        possibly_in_use = dict.fromkeys(self._possibly_in_use(lo, hi), Doubt.POSSIBLY_IN_USE)
        released = (address for address in released_addresses(self._context, lo, hi) if address not in possibly_in_use)
        return dict.fromkeys(released, Doubt.RELEASED) | possibly_in_use

    def _possibly_in_use(self, lo: int, hi: int) -> list[Address]:
        leases = self._remote_leases.of_removed_peers(lo, hi) if self._context.removed_peers() else ()
        return [address for address, _ in leases]


def released_addresses(context: Context, lo: int, hi: int) -> list[Address]:
    """Return the addresses in `[lo, hi)` that have the doubt `RELEASED`, in order. O(hosts + found).

    The later a holder was attached, the less likely an unreachable host is to know it. So containers that come and go
    during an outage reuse each other's addresses, and not those of containers that ran before it.
    """
    if not context.facts.has(ReleasedRecord) or _is_connected_to_all(context):
        return []
    since_ms: dict[Address, int] = {}
    for records in context.facts.summaries(ReleasedRecord, _by_address).values():
        for address, at_ms in records[bisect_left(records, (lo,)) : bisect_left(records, (hi,))]:
            since_ms[address] = min(at_ms, since_ms.get(address, at_ms))
    return sorted(since_ms, key=lambda address: (-since_ms[address], address))


def _is_connected_to_all(context: Context) -> bool:
    """A route proves less than a connection: the links of a stopped agent are held for a minute."""
    return all(context.network.connection_to(peer) is not None for peer in other_members(context))


def _by_address(records: Iterable[tuple[str, ReleasedRecord]]) -> list[tuple[Address, int]]:
    return sorted((Address(record.address), record.since_ms) for _, record in records)

"""Grants free address space of this host to others that ask for it, or says why not.

The allocator calls `answer` for each `SpaceAsk` of another host. A grant is a fact, which the other host sees and
claims; only a refusal is sent as a message.
"""

from __future__ import annotations

from core.context import Context
from core.ipam.leases import Leases
from core.ipam.ring import Ring
from core.ipam.ring_membership import RingMembership
from core.ipam.space import Space
from core.ipam.takeover_votes import takeovers
from core.messages import SpaceAsk
from core.types import Address, PeerName, address_text

SHARE_MIN = 64
"""Addresses. However many hosts share a subnet, a grant is not cut to less: each costs two facts."""


class SpaceGrants:
    """Decides what other hosts get."""

    def __init__(self, context: Context, ring: Ring, membership: RingMembership, space: Space, leases: Leases) -> None:
        self._context = context
        self._ring = ring
        self._membership = membership
        self._space = space
        self._leases = leases

    def answer(self, asker: PeerName, request: SpaceAsk) -> str:
        """Grant some of our free space to the asker. Return why not; empty when a grant was made, or none is needed.

        The request names the asker's ring, because it may arrive before the asker's facts. An asker that has not yet
        claimed an earlier grant gets no second one: the first is on its way. An asker that wants an address which is
        not ours has old facts and will learn the owner from newer ones, so it gets no answer.
        """
        if self._membership.is_elsewhere(asker) or request.ring not in ("", self._ring.ring_id):
            return "you share another range, or in another way"
        if asker in self._context.facts.fences:
            # The asker is being removed, and its remover would not know of a grant made now.
            return "you are being removed"
        if any(self._context.me in record.targets for record in takeovers(self._context).values()):
            return "its addresses are being taken over"
        if self._space.has_pending_grant(asker, request.lo, request.hi):
            self._context.mark("ipam.asked-twice")
            return ""
        if request.exact:
            if not all(self._space.owns(address) for address in (request.lo, Address(request.hi - 1))):
                return ""
            if self._space.free_count(request.lo, request.hi) < request.hi - request.lo:
                holder = self._leases.at(request.lo) or "another container"
                return f"address {address_text(request.lo)} is in use by {holder}"
            self._space.grant(request.lo, request.hi, asker)
            return ""
        free = list(self._space.unnamed_runs(request.lo, request.hi)) or self._space.free_runs(request.lo, request.hi)
        runs = [(hi - lo, lo, hi) for lo, hi in free]
        if not runs:
            return "nothing is free here"
        size, lo, hi = max(runs)
        # The last address of a subnet is never used. It is granted with the rest, so that halving leaves no fragments.
        if hi == request.hi and self._space.free_count(hi, hi + 1):
            hi = Address(hi + 1)
        self._space.grant(Address(max(lo + size // 2, hi - self._share(request))), hi, asker)
        return ""

    def _share(self, request: SpaceAsk) -> int:
        """Return the most addresses for one grant. Twenty askers that each got half would leave none of a million."""
        wanted, context = request.hi - request.lo, self._context
        return max(SHARE_MIN, wanted // (2 * len(context.facts.peers()))) if context.is_large else wanted

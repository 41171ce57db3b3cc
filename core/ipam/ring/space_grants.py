"""Serves other hosts' requests for address space.

The allocator calls `answer` for each `SpaceAsk`. A grant is published as a replicated record, and the requester then
records the range as its own; only a refusal is sent as a message.

Grants are sized by demand, because a host may disappear with everything that it owns. A host first gets a small block,
and then twice what it already owns with each request, so a busy host needs only a few requests.

The first block has 256 addresses, or 1/64 of the subnet if that is less, with a minimum of 4. A block is never more
than half of the donor's largest free block.
"""

from itertools import islice

from core.context import Context
from core.facts.types import EphemeralRecord
from core.ipam.allocation.leases import Leases
from core.ipam.allocation.reuse_order import Doubt
from core.ipam.nested_subnets import NestedSubnets
from core.ipam.removal.takeover_votes import takeovers
from core.ipam.ring.owned_ranges import Range, Space
from core.ipam.ring.ring import Ring
from core.ipam.ring.ring_membership import RingMembership
from core.ipam.slots import slot_block
from core.protocol.messages import SpaceAsk
from core.types import Address, PeerName, address_text

FIRST_BLOCKS = 64
"""A subnet has room for at least this many first blocks, unless they would be smaller than `BLOCK_MIN`."""
BLOCK_MIN, FIRST_BLOCK_MAX = 4, 256
"""Addresses. A /24 is enough for the containers of most hosts, also while they are cut off."""
GROWTH = 2


class SpaceGrants:
    """Chooses the ranges to grant."""

    def __init__(
        self,
        context: Context,
        ring: Ring,
        membership: RingMembership,
        space: Space,
        leases: Leases,
        nested: NestedSubnets,
    ) -> None:
        self._context = context
        self._ring = ring
        self._membership = membership
        self._space = space
        self._leases = leases
        self._nested = nested

    def answer(self, requester: PeerName, request: SpaceAsk, *, is_wanted_here: bool) -> str:
        """Grant free space to a peer. Return the reason for a refusal; empty if a grant was made or none is needed.

        The request names the peer's ring, because it may arrive before the peer's facts. A peer with an unclaimed grant
        gets no second one, because the first is still in transit. A request for an address that this host does not own
        is ignored: the peer's facts are stale, and it will learn the owner from newer ones.

        `is_wanted_here` means that a local request waits for an address in the same subnet. It may also need one from
        an exhausted subnet, so the last free address goes only to a peer with a lower name. Otherwise, waiting hosts
        would take that address from each other endlessly.
        """
        is_other_ring = (
            request.ring != self._ring.ring_id if request.ring else self._membership.is_on_other_ring(requester)
        )
        if is_other_ring:
            return "you share another range, or in another way"
        if requester in self._context.facts.fences:
            # The requester is being removed, and its remover would not know of a grant made now.
            return "you are being removed"
        if any(self._context.me in record.targets for record in takeovers(self._context).values()):
            return "its addresses are being taken over"
        if self._space.has_pending_grant(requester, request.lo, request.hi):
            self._context.mark("ipam.asked-twice")
            return ""
        if request.exact:
            if not all(self._space.owns(address) for address in (request.lo, Address(request.hi - 1))):
                return ""
            if self._space.free_count(request.lo, request.hi) < request.hi - request.lo:
                holder = self._leases.at(request.lo) or "another container"
                return f"address {address_text(request.lo)} is in use by {holder}"
            self._space.grant(request.lo, request.hi, requester)
            return ""
        runs = [(hi - lo, lo, hi) for lo, hi in self._spare_runs(request.lo, request.hi)]
        is_reserved = is_wanted_here and requester > self._context.me and sum(run[0] for run in runs) == 1
        if not runs or is_reserved:
            return "nothing is free here"
        (_, lo, hi), size = max(runs), self._need(requester, request)
        # Blocks that ephemeral hosts have handed back are used again, because each costs a claim while it lies idle.
        returned = [run for run in sorted(runs)[:-1] if size // 2 < run[0] <= size]
        if returned and self._context.facts.has(EphemeralRecord):
            self._space.grant(*returned[0][1:], requester)
        else:
            self._space.grant(*self._block(lo, hi, size, request), requester)
        return ""

    def _spare_runs(self, lo: Address, hi: Address) -> list[Range]:
        """Return the free ranges to grant from.

        Nested subnets, static addresses, and those of `core.ipam.allocation.reuse_order` come last, in this order.
        """
        space, named = self._space, self._leases.named
        runs = (
            list(space.preferred_runs(lo, hi, named, within=self._nested.outside(lo, hi)))
            or list(space.preferred_runs(lo, hi, named))
            or list(space.preferred_runs(lo, hi))
            or [(address, Address(address + 1)) for address in islice(space.deferred_free(lo, hi, Doubt.RELEASED), 1)]
        )
        return runs or (list(space.free_runs(lo, hi)) if space.has_only_possibly_used(lo, hi) else [])

    def _block(self, lo: Address, hi: Address, size: int, request: SpaceAsk) -> Range:
        """Return up to `size` addresses from the upper half of the free range `[lo, hi)`."""
        # Slots at the end of a large range do not shift its middle, so they do not change the addresses of containers.
        slots = slot_block(self._ring.universe)
        end = slots.hi - 1 if slots is not None and hi == slots.lo and hi - lo > 4 * FIRST_BLOCK_MAX else hi
        middle = Address(lo + (end - lo) // 2)
        # The last address of a subnet is never used. It is granted with its neighbours, so that no fragment is left.
        if hi == request.hi and self._space.free_count(hi, hi + 1):
            hi = Address(hi + 1)
        if len(self._ring.view().runs_of(self._context.me, request.lo, request.hi)) == 1:
            # The addresses of a second host begin in the middle, as in Weave Net.
            return middle, Address(min(middle + size, hi))
        # Blocks from the end are adjacent to each other, which keeps the number of our claims low.
        return Address(max(middle, hi - size)), hi

    def _need(self, requester: PeerName, request: SpaceAsk) -> int:
        """Return how many addresses the asker should get."""
        subnet_size = 1 << (request.hi - request.lo).bit_length()
        first = max(BLOCK_MIN, min(subnet_size // FIRST_BLOCKS, FIRST_BLOCK_MAX))
        owned = sum(run.hi - run.lo for run in self._ring.view().runs_of(requester, request.lo, request.hi))
        return max(first, GROWTH * owned)

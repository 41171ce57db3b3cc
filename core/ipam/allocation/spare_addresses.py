"""Lets containers on Docker networks restart on an ephemeral host that is cut off.

Docker releases an address when a container exits, and requests a new one at the restart, without naming the container.
A host that is cut off must not assign new addresses, because the others may have removed it. It therefore keeps each
released address as a spare, and assigns only spares. Its addresses remain those that it held under a valid lease, so a
restart risks no duplicate that the running container would not have risked.

Spares are leases, so they survive a reboot. The allocator releases them when the host's lease is renewed.
"""

from core.context import Context
from core.defaults import DOCKER_IDENT_PREFIX
from core.facts.causes import Cause, Mark, Reason
from core.ipam.address_range import hosts_of
from core.ipam.allocation.leases import Leases
from core.ipam.allocation.pending_allocations import PendingAllocation
from core.ipam.allocation.reuse_order import released_addresses
from core.ipam.ring.owned_ranges import Space
from core.types import Cidr

HOLDER = "weave:spare"
UNRENEWED_MS = 20_000
"""After two missed renewals, a host keeps spares: its lease may expire before an exited container restarts."""


def keep(context: Context, leases: Leases, cidr: Cidr) -> None:
    """Keep an address that an endpoint has just released."""
    if context.room and leases.at(cidr.address) is None:
        leases.take(HOLDER, cidr, Reason(Cause.ALLOCATE, (Mark.REUSED,)))


def reuse(context: Context, leases: Leases, space: Space, allocation: PendingAllocation, *, may_assign: bool) -> None:
    """Lease a spare to a request of Docker's IPAM driver, if one fits and is still this host's.

    While the host `may_assign` other addresses, a deferred one is used only if none of those is free.
    """
    if not allocation.ident.startswith(DOCKER_IDENT_PREFIX) or leases.of(allocation.ident):
        return
    usable = (cidr for cidr in leases.of(HOLDER) if space.owns(cidr.address) and not space.remote_holder(cidr.address))
    for spare in usable:
        # The static address of a stopped container is left for it.
        is_dynamic = spare.subnet in allocation.wants and spare.address not in leases.named
        if is_dynamic and may_assign and released_addresses(context, spare.address, spare.address + 1):
            is_dynamic = space.lowest_free(*hosts_of(spare.subnet), leases.named) is None
        if is_dynamic or spare in allocation.wants:
            leases.drop(HOLDER, spare.address)
            leases.take(allocation.ident, spare, allocation.why.marked(Mark.REUSED))
            return

"""Restores this host's address ranges and its containers' address leases after the host has lost its disk.

All hosts replicate these records, so the peers still have them and send them back. The allocator then calls this module
to publish them again as this host's current records, before the old copies are dropped. The host also returns to its
former division of the allocation range (its ring, `core.ipam.ring.ring`), unless it had left with `weave reset`.
"""

from core.context import Context
from core.facts.causes import Mark
from core.facts.keys import is_decided_key, read_address_key, ring_prefix
from core.facts.types import AddressRecord, HomeRecord, RingClaim, SeedAccepted, put
from core.ipam.allocation.leases import Leases
from core.ipam.ring.bootstrap import Bootstrap
from core.ipam.ring.owned_ranges import Space
from core.persistence.previous_incarnations import previous_facts
from core.types import Address, Cidr, cidr_of


def adopt_leases(context: Context, leases: Leases, bootstrap: Bootstrap | None) -> None:
    """Write the facts about leases again, and return to the ring of the previous incarnations."""
    bodies = tuple(previous_facts(context))
    if bootstrap is not None:
        _rejoin_ring(context, bootstrap, bodies)
    for key, body in bodies:
        if isinstance(body, AddressRecord) and context.room and leases.at(Address(body.address)) is None:
            try:
                cidr = cidr_of(str(Cidr(Address(body.address), body.prefix)))
            except ValueError:
                # Neighbours send these facts, and any of them can forge one.
                continue
            ident, _ = read_address_key(key)
            leases.take(ident, cidr, body.why.marked(Mark.ADOPTED), body.at_ms)


def adopt_claims(context: Context, bootstrap: Bootstrap | None, space: Space | None) -> bool:
    """Write the ring claims again. Return whether that was all, since claims must wait until the ring is known."""
    claims = {key: body for key, body in previous_facts(context) if isinstance(body, RingClaim)}
    if claims and bootstrap is not None and space is None:
        return False
    prefix = None if bootstrap is None or bootstrap.ring is None else ring_prefix(bootstrap.ring.ring_id)
    ours = {key: claim for key, claim in claims.items() if prefix is not None and key.startswith(prefix)}
    if space is not None and ours:
        context.mark("ipam.adopted-previous-incarnation")
        space.adopt(ours.values())
    for key, claim in claims.items():
        # Claims in other rings are copied unchanged, since nothing was written there since. The host may return to one.
        if key not in ours and context.room and context.facts.get(context.me, key, RingClaim) is None:
            context.write(put(key, claim))
    return True


def _rejoin_ring(context: Context, bootstrap: Bootstrap, bodies: tuple[tuple[str, object], ...]) -> None:
    """Return to the ring of the previous incarnations, if this one has none yet."""
    for key, body in bodies:
        if isinstance(body, HomeRecord):
            bootstrap.membership.previous_ring = body.ring
        elif isinstance(body, SeedAccepted) and key == bootstrap.decided_key:
            bootstrap.recall(body)
        elif isinstance(body, SeedAccepted) and is_decided_key(key) and _is_unwritten(context, key):
            # The decision is about another range, which this host may be launched with again.
            context.write(put(key, body))
    bootstrap.step()


def _is_unwritten(context: Context, key: str) -> bool:
    return context.facts.get(context.me, key, SeedAccepted) is None

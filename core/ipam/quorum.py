"""Which peers must agree before the addresses of dead peers are taken over.

`takeover` asks these peers, and `takeover_votes` checks on each of them that it was asked for the right set. All peers
that may own addresses have to agree: those known here, those that a ring claim names as an owner, and those among which
the ring was first divided. Not asked are the peers that are being removed, and those removed earlier that have written
nothing since.

The set follows from facts alone, so hosts with the same facts compute the same set. The ballot of a takeover is a hash
of it, by which hosts find out whether they agree.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from hashlib import blake2b

from core.context import Context
from core.facts.removed_peers import removed_peers
from core.facts.types import NOBODY, RingClaim, SeedAccepted
from core.types import PeerName

TARGETS_MAX = 512
"""Peers in a takeover that waits: so many names and numbers fit into a fact."""


def required_voters(context: Context, targets: Iterable[str]) -> tuple[PeerName, ...]:
    """Return the peers that must answer before `targets` may be removed, ascending; the remover is one of them."""
    facts = context.facts
    known: dict[str, None] = dict.fromkeys(facts.peers())
    for _, _, claim in facts.all(RingClaim):
        known[claim.owner] = None
    for names in dict.fromkeys(vote.value for _, _, vote in facts.all(SeedAccepted)):
        known.update(dict.fromkeys(names))
    absent = {**dict.fromkeys(targets), **removed_peers(context), NOBODY: None}
    return tuple(PeerName(peer) for peer in sorted(known) if peer not in absent)


def waits_indefinitely(context: Context, targets: Collection[str]) -> bool:
    """Say whether a takeover that begins now waits for absent hosts without a time limit.

    It does in a large network, whose hosts are never all there at once. Safety does not depend on the majority: it only
    keeps a host that is cut off from starting a second takeover beside that of the others.
    """
    voters = required_voters(context, targets)
    present = sum(1 for peer in voters if peer == context.me or context.network.reachable(peer))
    is_large = len(voters) + len(targets) > context.config.full_mesh_max
    return is_large and 2 * present > len(voters) and len(targets) <= TARGETS_MAX


def ballot_of(nonce: int, targets: Iterable[str], voters: Iterable[str]) -> str:
    """Return the name of one attempt to remove `targets` that `voters` must answer."""
    text = f"{nonce}\0{','.join(sorted(targets))}\0{','.join(sorted(voters))}"
    return blake2b(text.encode(), digest_size=8).hexdigest()

"""Computes which peers must agree before the addresses of dead peers are taken over (`weave rmpeer`).

`takeover` requests their votes, and `takeover_votes` verifies the set on each voter. Every peer that may own addresses
must agree: all known peers, all recorded owners of address ranges, and all hosts among which the allocation range was
first divided. The peers being removed are excluded, as are removed or purged peers that have published nothing since.
So is the placeholder for the hosts that still run Weave Net, which never receives addresses.

A host that has left or was revoked remains a voter until it is removed or purged. It may have received addresses from a
target, on the other side of a partition.

The set depends only on the replicated state, so hosts with the same state compute the same set. A takeover carries a
hash of the set (its ballot), which lets hosts detect disagreement.
"""

from collections.abc import Collection, Iterable
from hashlib import blake2b

from core.config import WEAVE_NET
from core.context import Context
from core.facts.types import NOBODY, RingClaim, SeedAccepted
from core.ordered_set import OrderedSet
from core.types import PeerName

TARGETS_MAX = 512
"""The limit of targets in a takeover without a timeout, so that its record fits into a fact."""


def required_voters(context: Context, targets: Iterable[str]) -> tuple[PeerName, ...]:
    """Return the peers that must answer before `targets` may be removed, ascending; the remover is one of them."""
    facts = context.facts
    known: OrderedSet[str] = OrderedSet(facts.peers())
    for _, _, claim in facts.all(RingClaim):
        known.add(claim.owner)
    for names in dict.fromkeys(vote.value for _, _, vote in facts.all(SeedAccepted)):
        known.add_all(names)
    absent = {*targets, *context.removed_peers(), NOBODY, WEAVE_NET}
    return tuple(PeerName(peer) for peer in sorted(known) if peer not in absent and not context.is_purged(peer))


def waits_indefinitely(context: Context, targets: Collection[str]) -> bool:
    """Return whether a takeover that begins now waits for absent hosts without a time limit.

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

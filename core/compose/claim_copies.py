"""Decides which claims (`core.compose.claims`) a host keeps although none of its placements has them.

A host copies the claims of a stream that is about to vanish, at a purge or a reinstallation. It deletes a copy once
another fact makes up for it.
"""

from collections.abc import Iterable, Iterator, Sequence

from core.compose.claim_facts import Held, change_for, claims_in, held_by_project, is_publishable
from core.compose.claims import DataClaim, is_replaced, newest
from core.context import Context
from core.facts.types import DataClaimRecord, ProjectRecord, parse
from core.types import PeerName
from crdt.fact import Change, Fact

KEPT_MAX = 256
"""The claims that a host keeps without a placement. A project that died with its only host has one for ever."""
COPIERS_MAX = 3
"""The hosts of a large network that copy the claims of a reinstalled one."""


def inherited_claims(context: Context, peer: PeerName, facts: Iterable[Fact]) -> Iterator[Change]:
    """Yield what this host must publish so that some facts of a peer may vanish."""
    bodies = ((fact.key, parse(fact.kind, fact.body)) for fact in facts if fact.body is not None)
    relevant = ((key, body) for key, body in bodies if isinstance(body, DataClaimRecord | ProjectRecord))
    claims = newest(claim for key, body in relevant for claim in claims_in(peer, key, body))
    known = held_by_project(context.facts) if claims else {}
    for claim in filter(is_publishable, claims):
        held = known.get(claim.project, ())
        is_own = any(it.writer == context.me and it.claim.id == claim.id and it.claim.rank >= claim.rank for it in held)
        if not is_own and is_needed(claim, held):
            yield change_for(claim)


def copy_lost_claims(context: Context, peer: PeerName, facts: Iterable[Fact]) -> None:
    """Publish the claims among the facts that a peer has lost, unless it has them back."""
    if peer != context.me and context.is_large:
        copiers = sorted(context.network.reached - {peer})[:COPIERS_MAX]
        if context.me not in copiers:
            return
    for change in tuple(inherited_claims(context, peer, facts)):
        own = context.facts.get(peer, change.key, DataClaimRecord)
        is_back = own is not None and own == parse(change.kind, change.body or b"")
        if not is_back and not context.excess((change,)):
            context.write(change)


def is_needed(claim: DataClaim, held: Sequence[Held]) -> bool:
    """Return whether a claim is in force, or keeps an outdated one out of force, given all claims of its project."""
    versions = [it.claim for it in held if it.claim.id == claim.id]
    others = [it.claim for it in held if it.claim.id != claim.id]
    if any(version.rank > claim.rank for version in versions):
        return False
    if any(claim.ends(other) for other in others):
        return True
    if is_replaced(claim, newest(others)):
        return False
    return (claim.has_data and not claim.is_ended) or any(version.rank < claim.rank for version in versions)


def is_spare(copy: DataClaim, held: Sequence[Held], reached: frozenset[PeerName]) -> bool:
    """Return whether the host that has the data is connected, and publishes the same claim itself."""
    originals = (it.claim for it in held if it.writer == copy.peer and it.claim.id == copy.id)
    return copy.peer in reached and any(original.rank >= copy.rank for original in originals)

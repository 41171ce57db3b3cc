"""Tests which peers must agree to a takeover."""

import pytest

from core.config import WEAVE_NET
from core.facts.keys import decided_key, ring_key
from core.facts.removed_peers import retire
from core.facts.types import RingClaim, SeedAccepted, put
from core.ipam.removal.quorum import ballot_of, required_voters, waits_indefinitely
from core.types import Address, PeerName
from tests.unit.core.contexts import context_of, introduce, link_to, publish, reach
from tests.unit.core.playbook import HIGH, LOW, ME

OWNER, FOUNDER = PeerName("02:00:00:00:00:0a"), PeerName("02:00:00:00:00:0b")


def test_owners_and_founders_must_vote_even_if_none_of_their_facts_is_known() -> None:
    context = context_of()
    introduce(context, ME, LOW, HIGH)
    claim = RingClaim(0, 8, 0, 1, OWNER, 0, "granted", 0)
    division = SeedAccepted(0, LOW, (FOUNDER, WEAVE_NET))
    publish(context, LOW, put(ring_key("ring", Address(0)), claim), put(decided_key("range"), division))
    assert required_voters(context, [HIGH]) == (LOW, ME, OWNER, FOUNDER)


def test_removed_peer_has_no_vote_until_it_returns() -> None:
    context = context_of()
    introduce(context, ME, LOW)
    context.write(retire(context, LOW, ()))
    assert required_voters(context, []) == (ME,)
    publish(context, LOW, link_to(ME))
    assert required_voters(context, []) == (LOW, ME)


@pytest.mark.parametrize(
    ("full_mesh_max", "reached", "waits"), [(4, (LOW, HIGH), True), (4, (LOW,), False), (5, (LOW, HIGH), False)]
)
def test_only_a_strict_majority_of_a_large_network_waits_for_absent_voters(
    full_mesh_max: int, reached: tuple[PeerName, ...], waits: bool
) -> None:
    context = context_of(full_mesh_max=full_mesh_max)
    introduce(context, ME, LOW, HIGH, OWNER, FOUNDER)
    reach(context, *reached)
    assert waits_indefinitely(context, [FOUNDER]) == waits


def test_ballot_depends_on_the_nonce_and_on_who_votes_but_not_on_their_order() -> None:
    ballot = ballot_of(1, "ab", "cd")
    assert ballot == ballot_of(1, "ba", "dc")
    assert ballot not in (ballot_of(2, "ab", "cd"), ballot_of(1, "a", "bcd"), ballot_of(1, "ab", "c"))

"""Tests the state that components share: the room in the host's stream, responses, and which streams are stored."""

from core.effects import Answer, Ok, Refusal
from core.facts.keys import peer_key
from core.facts.types import PeerRecord, put
from core.types import Instant, RequestId
from crdt.fact import FACT_BODY_SIZE_MAX, Change, Origin
from tests.unit.core.contexts import context_of, introduce, publish
from tests.unit.core.playbook import LOW


def test_requests_are_refused_before_the_room_for_reactions_to_peers_is_used_up() -> None:
    context = context_of()
    while not context.excess():
        context.write(Change(f"key{context.count_left}", "kind", bytes(10_000)))
    assert "detach containers" in context.excess()
    assert context.room > 0
    while context.room:
        context.write(Change(f"key{context.count_left}", "kind", bytes(10_000)))
    assert context.size_left > FACT_BODY_SIZE_MAX


def test_response_waits_for_the_commit_but_a_refusal_does_not() -> None:
    context = context_of()
    context.answer(RequestId(1), "done")
    context.refuse(RequestId(2), "no")
    assert context.after_commit == [Answer(RequestId(1), Ok("done"))]
    assert context.effects == [Answer(RequestId(2), Refusal("no"))]


def test_rejection_by_the_network_expires() -> None:
    context = context_of()
    context.reject("the name is in use", 1_000)
    context.at = Instant(999, 0)
    assert context.rejection == "the name is in use"
    context.at = Instant(1_000, 0)
    assert context.rejection == ""


def test_adopted_stream_is_dropped_and_not_stored_again() -> None:
    context = context_of()
    introduce(context, LOW)
    publish(context, LOW, put(peer_key(), PeerRecord("low", "1", 6783, adopts=1)), incarnation=2)
    assert context.dropped == [Origin(LOW, 1)]
    introduce(context, LOW)
    assert list(context.store.incarnations(LOW)) == [Origin(LOW, 2)]

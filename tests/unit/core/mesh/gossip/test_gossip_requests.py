"""Tests which neighbour a host requests new gossip records from, and when it falls back to another."""

from core.mesh.gossip.gossip_requests import REQUEST_TIMEOUT_MS, PendingRequests
from core.types import LinkId
from crdt.fact import Origin

A, B = Origin("a", 1), Origin("b", 1)
ONE, TWO, THREE = LinkId(1), LinkId(2), LinkId(3)


def test_only_the_first_neighbour_to_announce_is_asked() -> None:
    pending = PendingRequests()
    assert pending.offered(A, 5, ONE, 0)
    assert not pending.offered(A, 5, TWO, 1)
    assert pending.answered(A, 5, ONE, 2) == ({ONE: 5, TWO: 5}, None)
    assert not pending


def test_newer_announcement_is_requested_after_the_pending_response() -> None:
    pending = PendingRequests()
    pending.offered(A, 5, ONE, 0)
    assert not pending.offered(A, 6, TWO, 1), "the same facts would otherwise be sent twice"
    assert pending.answered(A, 5, ONE, 2) == ({ONE: 5, TWO: 6}, TWO)
    assert pending.answered(A, 6, TWO, 3)[1] is None
    assert not pending


def test_a_complete_answer_ends_the_request_whichever_neighbour_sends_it() -> None:
    pending = PendingRequests()
    pending.offered(A, 5, ONE, 0)
    assert pending.answered(A, 7, THREE, 1) == ({ONE: 5}, None)
    assert not pending


def test_an_incomplete_answer_of_another_neighbour_does_not_end_the_request() -> None:
    pending = PendingRequests()
    pending.offered(A, 5, ONE, 0)
    assert pending.answered(A, 4, THREE, 1)[1] is None
    assert pending
    assert pending.answered(A, 5, ONE, 2)[1] is None
    assert not pending


def test_request_is_not_retried_if_a_neighbour_sends_less_than_it_announced() -> None:
    pending = PendingRequests()
    pending.offered(A, 9, ONE, 0)
    assert pending.answered(A, 5, ONE, 1)[1] is None
    assert not pending


def test_timed_out_request_fails_over_to_the_next_neighbour() -> None:
    pending = PendingRequests()
    pending.offered(A, 5, ONE, 0)
    pending.offered(A, 5, TWO, 1)
    assert pending.overdue(REQUEST_TIMEOUT_MS - 1) == ()
    assert pending.overdue(REQUEST_TIMEOUT_MS) == ((A, TWO),)
    assert pending.overdue(2 * REQUEST_TIMEOUT_MS) == ((A, None),)
    assert not pending


def test_new_announcer_is_asked_if_the_pending_request_has_timed_out() -> None:
    pending = PendingRequests()
    pending.offered(A, 5, ONE, 0)
    assert pending.offered(A, 5, TWO, REQUEST_TIMEOUT_MS)
    assert not pending.offered(A, 5, THREE, REQUEST_TIMEOUT_MS + 1)


def test_requests_to_a_disconnected_neighbour_fail_over_to_another() -> None:
    pending = PendingRequests()
    pending.offered(A, 5, ONE, 0)
    pending.offered(A, 6, TWO, 1)
    pending.offered(B, 1, ONE, 1)
    assert pending.lost(ONE, 2) == ((A, TWO), (B, None))
    assert pending.lost(THREE, 3) == ()
    assert pending.answered(A, 6, TWO, 4) == ({TWO: 6}, None)


def test_request_does_not_time_out_while_earlier_responses_are_arriving() -> None:
    pending = PendingRequests()
    for origin in (A, B):
        pending.offered(origin, 5, ONE, 0)
    pending.answered(A, 5, ONE, REQUEST_TIMEOUT_MS - 1)
    assert not pending.offered(B, 5, TWO, REQUEST_TIMEOUT_MS)
    assert pending.overdue(REQUEST_TIMEOUT_MS) == ()
    pending.offered(A, 6, ONE, REQUEST_TIMEOUT_MS)
    pending.answered(A, 6, ONE, REQUEST_TIMEOUT_MS + 1)
    assert pending.overdue(REQUEST_TIMEOUT_MS + 1) == ((B, TWO),), "the neighbour has skipped this request"

"""Tests which neighbour a host requests new gossip records from, and when it falls back to another."""

from __future__ import annotations

from core.mesh.gossip_requests import REQUEST_TIMEOUT_MS, PendingRequests
from core.types import LinkId
from crdt.fact import Origin

A, B = Origin("a", 1), Origin("b", 1)
ONE, TWO, THREE = LinkId(1), LinkId(2), LinkId(3)


def test_only_the_first_neighbour_to_announce_is_asked() -> None:
    asked = PendingRequests()
    assert asked.offered(A, 5, ONE, 0)
    assert not asked.offered(A, 5, TWO, 1)
    assert asked.answered(A, 5, ONE, 2) == ({ONE: 5, TWO: 5}, None)
    assert not asked


def test_newer_announcement_is_requested_after_the_pending_response() -> None:
    asked = PendingRequests()
    asked.offered(A, 5, ONE, 0)
    assert not asked.offered(A, 6, TWO, 1), "or the same facts would come twice"
    assert asked.answered(A, 5, ONE, 2) == ({ONE: 5, TWO: 6}, TWO)
    assert asked.answered(A, 6, TWO, 3)[1] is None
    assert not asked


def test_a_complete_answer_ends_the_request_whichever_neighbour_sends_it() -> None:
    asked = PendingRequests()
    asked.offered(A, 5, ONE, 0)
    assert asked.answered(A, 7, THREE, 1) == ({ONE: 5}, None)
    assert not asked


def test_an_incomplete_answer_of_another_neighbour_does_not_end_the_request() -> None:
    asked = PendingRequests()
    asked.offered(A, 5, ONE, 0)
    assert asked.answered(A, 4, THREE, 1)[1] is None
    assert asked
    assert asked.answered(A, 5, ONE, 2)[1] is None
    assert not asked


def test_request_is_not_retried_if_a_neighbour_sends_less_than_it_announced() -> None:
    asked = PendingRequests()
    asked.offered(A, 9, ONE, 0)
    assert asked.answered(A, 5, ONE, 1)[1] is None
    assert not asked


def test_timed_out_request_fails_over_to_the_next_neighbour() -> None:
    asked = PendingRequests()
    asked.offered(A, 5, ONE, 0)
    asked.offered(A, 5, TWO, 1)
    assert asked.overdue(REQUEST_TIMEOUT_MS - 1) == ()
    assert asked.overdue(REQUEST_TIMEOUT_MS) == ((A, TWO),)
    assert asked.overdue(2 * REQUEST_TIMEOUT_MS) == ((A, None),)
    assert not asked


def test_new_announcer_is_asked_if_the_pending_request_has_timed_out() -> None:
    asked = PendingRequests()
    asked.offered(A, 5, ONE, 0)
    assert asked.offered(A, 5, TWO, REQUEST_TIMEOUT_MS)
    assert not asked.offered(A, 5, THREE, REQUEST_TIMEOUT_MS + 1)


def test_requests_to_a_disconnected_neighbour_fail_over_to_another() -> None:
    asked = PendingRequests()
    asked.offered(A, 5, ONE, 0)
    asked.offered(A, 6, TWO, 1)
    asked.offered(B, 1, ONE, 1)
    assert asked.lost(ONE, 2) == ((A, TWO), (B, None))
    assert asked.lost(THREE, 3) == ()
    assert asked.answered(A, 6, TWO, 4) == ({TWO: 6}, None)


def test_request_does_not_time_out_while_earlier_responses_are_arriving() -> None:
    asked = PendingRequests()
    for origin in (A, B):
        asked.offered(origin, 5, ONE, 0)
    asked.answered(A, 5, ONE, REQUEST_TIMEOUT_MS - 1)
    assert not asked.offered(B, 5, TWO, REQUEST_TIMEOUT_MS)
    assert asked.overdue(REQUEST_TIMEOUT_MS) == ()
    asked.offered(A, 6, ONE, REQUEST_TIMEOUT_MS)
    asked.answered(A, 6, ONE, REQUEST_TIMEOUT_MS + 1)
    assert asked.overdue(REQUEST_TIMEOUT_MS + 1) == ((B, TWO),), "it has passed this request over"

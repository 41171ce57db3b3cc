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


def test_even_newer_facts_are_requested_after_the_answer() -> None:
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


def test_a_neighbour_that_sends_less_than_it_announced_is_not_asked_for_ever() -> None:
    asked = PendingRequests()
    asked.offered(A, 9, ONE, 0)
    assert asked.answered(A, 5, ONE, 1)[1] is None
    assert not asked


def test_a_neighbour_that_does_not_answer_in_time_is_passed_over() -> None:
    asked = PendingRequests()
    asked.offered(A, 5, ONE, 0)
    asked.offered(A, 5, TWO, 1)
    assert asked.overdue(REQUEST_TIMEOUT_MS - 1) == ()
    assert asked.overdue(REQUEST_TIMEOUT_MS) == ((A, TWO),)
    assert asked.overdue(2 * REQUEST_TIMEOUT_MS) == ((A, None),)
    assert not asked


def test_a_neighbour_with_a_new_announcement_is_asked_when_the_first_one_is_late() -> None:
    asked = PendingRequests()
    asked.offered(A, 5, ONE, 0)
    assert asked.offered(A, 5, TWO, REQUEST_TIMEOUT_MS)
    assert not asked.offered(A, 5, THREE, REQUEST_TIMEOUT_MS + 1)


def test_a_lost_neighbour_is_replaced_by_another_one() -> None:
    asked = PendingRequests()
    asked.offered(A, 5, ONE, 0)
    asked.offered(A, 6, TWO, 1)
    asked.offered(B, 1, ONE, 1)
    assert asked.lost(ONE, 2) == ((A, TWO), (B, None))
    assert asked.lost(THREE, 3) == ()
    assert asked.answered(A, 6, TWO, 4) == ({TWO: 6}, None)


def test_nobody_else_is_asked_while_a_long_answer_is_coming_in() -> None:
    asked = PendingRequests()
    for origin in (A, B):
        asked.offered(origin, 5, ONE, 0)
    asked.answered(A, 5, ONE, REQUEST_TIMEOUT_MS - 1)
    assert not asked.offered(B, 5, TWO, REQUEST_TIMEOUT_MS)
    assert asked.overdue(REQUEST_TIMEOUT_MS) == ()
    asked.offered(A, 6, ONE, REQUEST_TIMEOUT_MS)
    asked.answered(A, 6, ONE, REQUEST_TIMEOUT_MS + 1)
    assert asked.overdue(REQUEST_TIMEOUT_MS + 1) == ((B, TWO),), "it has passed this request over"

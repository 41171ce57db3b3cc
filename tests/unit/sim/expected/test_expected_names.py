"""Tests the simulator's model of which DNS names must exist, or not exist, after users add and remove them."""

from __future__ import annotations

from sim.expected.dns_records import ExpectedNames

SAID = (("n1.weave.local.", "10.32.0.1"),)


def added() -> ExpectedNames:
    book = ExpectedNames(2)
    assert book.add(0, "n1", "c1", SAID)
    return book


def test_name_is_expected_present_or_absent_only_after_the_request_is_confirmed() -> None:
    book = added()
    assert book.promised(0) == ()
    assert not book.remove(0, "n1"), "nobody knows yet whether it is there"
    book.answered(0, "n1", is_done=True)
    assert (book.promised(0), book.there(0)) == (SAID, ("n1",))
    assert book.remove(0, "n1")
    assert (book.promised(0), book.removed(0)) == ((), ())
    book.answered(0, "n1", is_done=True)
    assert (book.promised(0), book.removed(0)) == ((), SAID)
    assert not book.add(1, "n1", "c2", SAID), "a name is added once"


def test_refused_or_unanswered_request_creates_no_expectation() -> None:
    refused, cut_off = added(), added()
    refused.answered(0, "n1", is_done=False)
    cut_off.crashed(0)
    for book in (refused, cut_off):
        book.answered(0, "n1", is_done=True)
        assert (book.promised(0), book.removed(0)) == ((), ())


def test_confirmed_name_is_still_expected_after_a_crash() -> None:
    book = added()
    book.answered(0, "n1", is_done=True)
    book.crashed(0)
    assert book.promised(0) == SAID


def test_name_is_no_longer_expected_after_container_exit_or_journal_loss() -> None:
    ended, forgotten = added(), added()
    for book in (ended, forgotten):
        book.answered(0, "n1", is_done=True)
    ended.release_all(0, "other")
    assert ended.promised(0) == SAID
    ended.release_all(0, "c1")
    forgotten.forget(0)
    assert ended.promised(0) == forgotten.promised(0) == ()

"""Tests the simulator's model of which DNS names must exist, or not exist, after users add and remove them."""

from sim.expected.dns_records import ExpectedNames

RECORDS = (("n1.weave.local.", "10.32.0.1"),)


def with_pending_add() -> ExpectedNames:
    names = ExpectedNames(2)
    assert names.add(0, "n1", "c1", RECORDS)
    return names


def test_name_is_expected_present_or_absent_only_after_the_request_is_confirmed() -> None:
    names = with_pending_add()
    assert names.promised(0) == ()
    assert not names.remove(0, "n1"), "the addition is not confirmed yet"
    names.answered(0, "n1", is_done=True)
    assert (names.promised(0), names.there(0)) == (RECORDS, ("n1",))
    assert names.remove(0, "n1")
    assert (names.promised(0), names.removed(0)) == ((), ())
    names.answered(0, "n1", is_done=True)
    assert (names.promised(0), names.removed(0)) == ((), RECORDS)
    assert not names.add(1, "n1", "c2", RECORDS), "a name is added once"


def test_refused_or_unanswered_request_creates_no_expectation() -> None:
    refused, cut_off = with_pending_add(), with_pending_add()
    refused.answered(0, "n1", is_done=False)
    cut_off.crashed(0)
    for names in (refused, cut_off):
        names.answered(0, "n1", is_done=True)
        assert (names.promised(0), names.removed(0)) == ((), ())


def test_confirmed_name_is_still_expected_after_a_crash() -> None:
    names = with_pending_add()
    names.answered(0, "n1", is_done=True)
    names.crashed(0)
    assert names.promised(0) == RECORDS


def test_name_is_no_longer_expected_after_container_exit_or_journal_loss() -> None:
    ended, forgotten = with_pending_add(), with_pending_add()
    for names in (ended, forgotten):
        names.answered(0, "n1", is_done=True)
    ended.release_all(0, "other")
    assert ended.promised(0) == RECORDS
    ended.release_all(0, "c1")
    forgotten.forget(0)
    assert ended.promised(0) == forgotten.promised(0) == ()

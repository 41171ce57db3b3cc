"""Tests how the network lock is read from a status."""

from dataclasses import replace

from core.membership.lock.status import MemberStatus
from core.views.membership import admitter_of, is_locked, members_by_peer
from tests.unit.core.playbook import LOW
from tests.unit.core.views.statuses import status_with


def test_host_without_a_key_reports_no_lock_and_no_members() -> None:
    status = status_with()
    assert (is_locked(status), members_by_peer(status)) == (False, {})


def test_admitter_tells_the_password_from_a_host_that_was_never_admitted() -> None:
    by_password = MemberStatus(LOW, "key", "", is_revoked=False)
    assert admitter_of(by_password) == ""
    assert admitter_of(replace(by_password, is_member=False)) is None
    assert admitter_of(MemberStatus(LOW, "key", "ann", is_revoked=True, is_member=False)) == "ann"

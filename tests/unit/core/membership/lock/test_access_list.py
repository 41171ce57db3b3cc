"""Tests which host keys the access list excludes. `tests/sim/test_lock.py` tests whole networks."""

import pytest

from core.context import Context
from core.facts.keys import access_key, host_key_key
from core.facts.types import AdmissionRecord, HostKeyRecord, put
from core.membership.lock.access_list import AccessList, copies_of
from core.membership.lock.saved_state import LOCKED, REVOKED, SavedAccessList
from tests.unit.core.contexts import context_of, publish
from tests.unit.core.playbook import HIGH, LOW, ME

ADMISSION = AdmissionRecord("member", LOW, "low", "", "", "", 0)
LOCK, REVOCATION = access_key(LOCKED, "tag"), access_key(REVOKED, "member")


def context_with(*entries: str) -> Context:
    context = context_of()
    publish(context, ME, *copies_of(context, entries, [ADMISSION]))
    return context


@pytest.mark.parametrize(
    ("entries", "excluded"),
    [
        ((), []),
        ((REVOCATION,), ["member"]),
        ((LOCK,), ["stranger", ""]),
        ((LOCK, REVOCATION), ["member", "stranger", ""]),
    ],
)
def test_lock_excludes_all_but_members_and_a_revocation_always_excludes(
    entries: tuple[str, ...], excluded: list[str]
) -> None:
    context = context_with(*entries)
    publish(context, HIGH, put(host_key_key(), HostKeyRecord("stranger", "1", "")))
    assert list(filter(AccessList(context, SavedAccessList()).excludes, ("member", "stranger", ""))) == excluded


@pytest.mark.parametrize(("published", "is_member"), [("member", True), ("another", False)])
def test_admission_lapses_when_its_host_publishes_another_key(published: str, is_member: bool) -> None:
    context = context_with(LOCK)
    publish(context, LOW, put(host_key_key(), HostKeyRecord(published, "1", "")))
    assert AccessList(context, SavedAccessList()).is_member("member") == is_member


def test_saved_copy_alone_restores_the_lock_and_its_members() -> None:
    saved = AccessList(context_with(LOCK), SavedAccessList()).to_save("")
    restored = AccessList(context_of(), saved)
    assert restored.is_locked
    assert restored.admissions == {"member": ADMISSION}

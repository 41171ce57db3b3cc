"""Tests whom a locked host admits and disconnects, and what it saves and publishes about that."""

from dataclasses import replace

import pytest

from core.effects import SaveAccessList, Send
from core.events import CancelInvitation, CreateInvitation, LockNetwork, RevokeHost
from core.facts.keys import access_key, admission_key, host_key_key, invitation_key, link_key
from core.facts.types import AccessRecord, AdmissionRecord, HostKeyRecord, InvitationRecord, LinkRecord, put
from core.membership.lock.admission import WAIT
from core.membership.lock.saved_state import LOCKED, REVOKED, SavedAccessList
from core.protocol.credentials import Credentials
from core.protocol.messages import Digest, Hello, NotAdmitted
from tests.unit.core.membership.lock.keyed_host import KeyedHost, with_members
from tests.unit.core.playbook import HIGH, LOW, ME, hello, of, sent

NEWCOMER = Credentials("new-key", "invited")


def verdict(host: KeyedHost) -> str:
    """Return `admitted`, or the reason that a new host with an invitation is given."""
    effects = host.connect(9, NEWCOMER) + host.hears(9, hello(HIGH)) + host.fire_timer(f"{WAIT}9")
    return "admitted" if sent(effects, Hello) else sent(effects, NotAdmitted)[0].why


def invite_as_low(host: KeyedHost, *, is_reusable: bool) -> None:
    host.receive(LOW, put(invitation_key("invited"), InvitationRecord("invited", "key-1", is_reusable, 60_000)))


def test_cancelled_invitation_admits_nobody() -> None:
    host = with_members()
    host.command(CreateInvitation("invited", True, 60_000))
    host.command(CancelInvitation("invited"))
    assert "was cancelled" in verdict(host)


@pytest.mark.parametrize(("is_reusable", "expected"), [(True, "admitted"), (False, "only at the host that issued it")])
def test_only_a_reusable_invitation_is_redeemed_by_other_members(is_reusable: bool, expected: str) -> None:
    host = with_members(LOW)
    invite_as_low(host, is_reusable=is_reusable)
    assert expected in verdict(host)


def test_invitations_of_a_revoked_host_admit_nobody() -> None:
    host = with_members(LOW)
    invite_as_low(host, is_reusable=True)
    host.command(RevokeHost(LOW))
    assert "was cancelled" in verdict(host)


def test_revocation_ends_a_link_that_is_held_for_a_restarting_agent() -> None:
    host = with_members(LOW)
    host.link_down(1)
    assert host.replica.facts.get(ME, link_key(LOW), LinkRecord) is not None
    host.command(RevokeHost(LOW))
    assert host.replica.facts.get(ME, link_key(LOW), LinkRecord) is None


def test_host_that_relays_its_own_revocation_is_sent_nothing_but_the_reason() -> None:
    host = with_members(LOW, HIGH)
    effects = host.receive(HIGH, put(access_key(REVOKED, "key-1"), AccessRecord()), link=1)
    assert [type(send.message) for send in of(effects, Send) if send.link == 1] == [NotAdmitted]
    assert list(host.replica.mesh.sessions.links) == [HIGH]
    assert of(effects, SaveAccessList), "the event's other effects remain"


def test_revoked_host_does_not_exclude_itself() -> None:
    host = with_members(LOW)
    host.receive(LOW, put(access_key(REVOKED, "own-key"), AccessRecord()))
    assert host.replica.admission.access_list().excludes("own-key")
    assert host.replica._context.excluded == ()


def test_access_list_is_saved_only_when_it_changes() -> None:
    host = KeyedHost()
    assert of(host.request(LockNetwork()), SaveAccessList)
    assert not of(host.request(CreateInvitation("invited", False, 60_000)), SaveAccessList)


def test_host_that_still_accepts_peers_without_a_password_keeps_others_from_locking() -> None:
    changing = KeyedHost(has_two_passwords=True, accepts_none=True)
    published = changing.replica.facts.get(ME, host_key_key(), HostKeyRecord)
    host = KeyedHost()
    host.meet(1, LOW, replace(published, key="key-1"))
    assert host.command(LockNetwork()).startswith("no: cannot lock")


def test_lock_that_only_the_saved_copy_has_is_republished_with_all_its_members() -> None:
    admission = AdmissionRecord("key-1", LOW, "n1", "", "", "", 0)
    saved = SavedAccessList((access_key(LOCKED, "tag"),), (put("", admission).body,))
    host = KeyedHost(access_list=saved, targets=("10.0.0.1:6783",))
    host.connect(1, Credentials("key-1"))
    host.hears(1, hello(LOW))
    host.receive(LOW, put(host_key_key(), HostKeyRecord("key-1", "1", "")), put(admission_key("key-1", ""), admission))
    host.hears(1, Digest(host.replica.store.digest.root))
    assert [key for key, _ in host.replica.facts.of(ME, AccessRecord)] == list(saved.entries)
    assert [record for _, record in host.replica.facts.of(ME, AdmissionRecord)] == [admission]


def test_invitation_keeps_the_password_with_which_it_was_issued() -> None:
    host = KeyedHost(has_two_passwords=True, invitation_tags=("new", "old"))
    host.command(LockNetwork())
    host.command(CreateInvitation("invited", False, 60_000))
    assert [record.password for _, record in host.replica.facts.of(ME, InvitationRecord)] == ["new"]

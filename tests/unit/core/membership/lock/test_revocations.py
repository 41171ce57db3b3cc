"""Tests what `weave revoke` and `weave invite` refuse, and what they report about other hosts."""

import pytest

from core.effects import Answer
from core.events import Command, CreateInvitation, ListInvitations, RevokeHost
from core.facts.keys import access_key, admission_key, host_key_key, policy_key
from core.facts.types import AccessRecord, AdmissionRecord, HostKeyRecord, PolicyRecord, put
from core.membership.lock import confirmations
from core.membership.lock.alarms import new_key_advice
from core.membership.lock.later_changes import LaterChanges
from core.membership.lock.saved_state import ACKNOWLEDGED, REVOKED, REVOKED_AT
from core.types import PeerName
from crdt.fact import Change
from tests.unit.core.membership.lock.keyed_host import KeyedHost, with_members
from tests.unit.core.playbook import HIGH, LOW, of

THIRD = PeerName("02:00:00:00:00:03")
POLICY_REMOVAL = put(policy_key("shop", "db"), PolicyRecord(2, "", "operator", 0))


def revoke(host: KeyedHost, peer: PeerName) -> str:
    """Return the response to a revocation that no member confirms."""
    effects = host.request(RevokeHost(peer))
    host.advance(confirmations.WAIT_MS)
    host.wall_ms += confirmations.WAIT_MS
    (answer,) = of(effects + host.fire_timer(confirmations.TIMER), Answer)
    return answer.reply.text


def later_changes(host: KeyedHost) -> dict[PeerName, tuple[str, ...]]:
    return LaterChanges(host.replica._context, host.replica.admission.access_list()).by_peer()


def admitted_by_low(key: str) -> Change:
    return put(admission_key(key, "invited"), AdmissionRecord(key, f"peer-{key}", key, "invited", "key-1", "n1", 0))


@pytest.mark.parametrize("command", [CreateInvitation("invited", False, 60_000), RevokeHost(LOW)])
def test_only_a_member_of_a_locked_network_invites_and_revokes(command: Command) -> None:
    assert "run 'weave lock' first" in KeyedHost().command(command)
    host = with_members(LOW)
    host.receive(LOW, put(access_key(REVOKED, "own-key"), AccessRecord()))
    assert host.command(command).startswith("no: this host is not a member")


def test_single_use_invitation_is_not_listed_as_used_before_it_is() -> None:
    host = with_members()
    host.command(CreateInvitation("invited", False, 60_000))
    assert host.command(ListInvitations()).endswith("expires in 60s\n")


def test_host_with_a_running_clone_is_revoked_only_by_force() -> None:
    host = with_members(LOW)
    host.meet(2, HIGH, HostKeyRecord("key-1", "1", ""))
    assert "add --force" in host.command(RevokeHost(LOW))
    assert host.command(RevokeHost(LOW, force=True)).startswith("Revoked the key key-1")


def test_clone_needs_an_invitation_only_in_a_locked_network() -> None:
    assert ["weave invite" in new_key_advice(is_locked=is_locked) for is_locked in (False, True)] == [False, True]


def test_revocation_names_the_members_that_have_not_confirmed_it() -> None:
    assert "not confirmed" not in revoke(with_members(LOW), LOW)
    assert HIGH in revoke(with_members(LOW, HIGH), LOW).partition("not confirmed")[2]


def test_acknowledgement_clears_the_changes_of_the_named_host_only() -> None:
    host = with_members(LOW, HIGH, THIRD)
    for peer in (LOW, HIGH):
        revoke(host, peer)
        host.receive(peer, POLICY_REMOVAL, link=3)
    assert list(later_changes(host)) == [LOW, HIGH]
    host.command(RevokeHost(LOW, acknowledges=True))
    assert list(later_changes(host)) == [HIGH]


def test_host_that_a_revoked_one_has_admitted_is_reported_until_it_is_revoked_too() -> None:
    host = with_members(LOW, HIGH)
    revoke(host, LOW)
    host.receive(LOW, admitted_by_low("stranger"), link=2)
    assert list(later_changes(host)) == [LOW]
    host.receive(HIGH, put(access_key(REVOKED, "stranger"), AccessRecord()))
    assert not later_changes(host)


@pytest.mark.parametrize("position", ["x/1", "1/x", "1"])
def test_malformed_position_of_a_revocation_is_ignored(position: str) -> None:
    host = with_members(LOW, HIGH)
    revoke(host, LOW)
    host.receive(HIGH, put(access_key(REVOKED_AT, f"{position}/key-1/{LOW}"), AccessRecord()))
    assert not later_changes(host)


@pytest.mark.parametrize("saved", ["", "invited"])
def test_removal_advises_to_cancel_the_invitation_with_which_the_host_could_rejoin(saved: str) -> None:
    host = with_members(LOW)
    host.command(CreateInvitation("invited", True, 60_000))
    host.receive(LOW, put(host_key_key(), HostKeyRecord("key-1", "1", saved)))
    advice = host.replica._lock_commands.removal_advice(LOW)
    assert ("weave revoke" in advice, "weave invite --cancel invited" in advice) == (True, bool(saved))


def test_revoked_host_cannot_acknowledge_its_own_changes() -> None:
    host = with_members(LOW, HIGH)
    revoke(host, LOW)
    host.receive(LOW, POLICY_REMOVAL, put(access_key(ACKNOWLEDGED, f"1/1000/key-1/{LOW}"), AccessRecord()), link=2)
    assert list(later_changes(host)) == [LOW]

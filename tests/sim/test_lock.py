"""Tests the network lock in the simulator: who is admitted, and what survives partitions, lost journals and purges."""

from dataclasses import replace

import pytest

from core.events import RevokeHost
from core.facts.types import AccessRecord, AdmissionRecord, InvitationRecord
from core.protocol.credentials import Credentials
from core.views.problem_list import list_notices, list_problems
from sim.actions import (
    Action,
    Attach,
    CancelInvitation,
    CutPower,
    DeleteHostKey,
    FillDisk,
    FreeDiskSpace,
    Heal,
    HostIndex,
    Invite,
    Join,
    Kill,
    Lock,
    Pause,
    Revoke,
    SetPassword,
    SlowDisk,
    Split,
    Start,
    StepClock,
    Unlock,
    Wipe,
)
from sim.world.names import peer_name
from tests.sim.locked_network import DAY_MS, A, B, C, D, E, Network

pytestmark = pytest.mark.system


def test_locking_closes_no_connection_and_lists_the_members() -> None:
    network = Network(is_locked=False)
    network.do(CutPower(C), wait_ms=100_000)
    network.clear_history()
    network.do(Lock(B))
    assert f"  b ({peer_name(B)})\n  c ({peer_name(C)}, unreachable)\n" in network.reply(B)
    assert network.hangups(A) == network.hangups(B) == set()
    network.do(Start(C))
    assert (network.neighbours(C), network.is_locked(C)) == ("ab", True)


def test_the_doctor_suggests_locking_without_reporting_a_problem() -> None:
    network = Network(is_locked=False)
    at = network.world.hosts[A].clock.at(network.world.now_us)
    status = network.replica(A).describe(at)
    assert ([notice.code for notice in list_notices(status)], list_problems(status)) == (["not-locked"], ())
    network.do(Lock(B))
    assert list_notices(network.replica(A).describe(at)) == ()


def test_lock_is_refused_while_a_host_has_no_key() -> None:
    network = Network(is_locked=False)
    host = network.world.hosts[C]
    network.do(Kill(C))
    host.config = replace(host.config, credentials=Credentials())
    network.do(Start(C))
    network.do(Lock(A))
    assert "these hosts have published no host key: c (version" in network.reply(A)
    assert not network.is_locked(A)


def test_invitations_and_revocations_need_a_locked_network() -> None:
    network = Network(is_locked=False)
    for action in (Invite(A, 1), Revoke(A, C)):
        network.do(action)
        assert "the network is not locked" in network.reply(A)


def test_the_password_alone_admits_nobody_until_the_network_is_unlocked() -> None:
    network = Network()
    network.do(Join(D, A))
    assert network.hangups(D) == {"the network is locked, and this host is not a member and has no invitation"}
    assert network.replica(D).facts.peers() == (peer_name(D),)
    assert peer_name(D) not in network.replica(A).facts.peers()
    network.do(Unlock(B), wait_ms=60_000)
    assert network.neighbours(D) == "abc"


def test_a_single_use_invitation_admits_one_host_which_all_members_accept() -> None:
    network = Network()
    network.do(Invite(B, 1))
    network.clear_history()
    network.do(Join(D, B, 1))
    assert network.neighbours(D) == "abc"
    assert not any("locked" in why or "invitation" in why for host in (A, B, C, D) for why in network.hangups(host))
    status = network.replica(A).admission.describe()
    assert status is not None
    assert [member.admitted_by for member in status.members] == ["", "", "", "b"]
    network.do(Join(E, B, 1))
    assert network.hangups(E) == {"the invitation of this host was already used by another host"}


@pytest.mark.parametrize(
    ("action", "why"),
    [
        (StepClock(B, 3_600_000), "the invitation of this host has expired"),
        (CancelInvitation(A, 1), "the invitation of this host was cancelled"),
    ],
)
def test_a_rejected_host_is_given_the_reason(action: Action, why: str) -> None:
    network = Network()
    network.do(Invite(B, 1))
    network.do(action)
    network.do(Join(D, B, 1))
    assert network.hangups(D) == {why}


def test_the_clock_of_the_new_host_does_not_matter() -> None:
    network = Network()
    network.do(Invite(B, 1), StepClock(D, DAY_MS))
    network.do(Join(D, B, 1))
    assert network.neighbours(D) == "abc"


@pytest.mark.parametrize("is_reusable", [False, True])
def test_a_new_host_trusts_only_the_issuer_and_does_not_spend_its_invitation_elsewhere(is_reusable: bool) -> None:
    network = Network()
    network.do(Invite(B, 1, is_reusable))
    network.do(Join(D, C, 1))
    assert network.replica(D).facts.peers() == (peer_name(D),)
    assert [record.nickname for _, _, record in network.replica(C).facts.all(AdmissionRecord)] == ["a", "b", "c"]
    network.do(Join(E, B, 1))
    assert network.neighbours(E) == "abc"


@pytest.mark.parametrize("crashes", [B, D])
def test_an_interrupted_join_is_repeated_with_the_same_token(crashes: HostIndex) -> None:
    for after_ms in range(0, 120, 10):
        network = Network()
        network.do(Invite(B, 1), wait_ms=1_000)
        network.do(Join(D, B, 1), wait_ms=after_ms)
        network.do(CutPower(crashes), Start(crashes), wait_ms=60_000)
        assert network.neighbours(D) == "abc", after_ms


@pytest.mark.parametrize("fault", [FillDisk(B), SlowDisk(B, 10_000)])
def test_a_host_is_admitted_only_once_its_admission_is_on_disk(fault: Action) -> None:
    network = Network()
    network.do(Invite(B, 1))
    network.do(fault, Join(D, B, 1), wait_ms=500)
    assert network.neighbours(D) == ""
    network.do(FreeDiskSpace(B), SlowDisk(B, 0), wait_ms=60_000)
    assert network.neighbours(D) == "abc"


def test_a_revoked_host_loses_its_routes_and_names_even_behind_a_relay_that_cannot_publish() -> None:
    network = Network(kernels=True, walls=((A, C), (C, A)))
    network.do(Attach(C, "web"), wait_ms=20_000)
    assert peer_name(C) in network.replica(A).mesh.next_hops
    assert network.world.hosts[A].served
    network.do(FillDisk(B), Revoke(A, C), wait_ms=1_000)
    assert not any(peer_name(C) in network.replica(host).mesh.next_hops for host in (A, B))
    assert network.hangups(C) >= {"this host was revoked"}
    network.wait(6_000)
    assert not network.world.hosts[A].served
    assert "To reclaim its addresses, run 'weave rmpeer c'.\n" in network.reply(A)


@pytest.mark.parametrize("keeps", [False, True])
def test_revoking_cancels_the_invitations_of_a_host_and_lists_whom_it_admitted(keeps: bool) -> None:
    network = Network()
    network.do(Invite(A, 1, True))
    network.do(Join(D, A, 1))
    network.do(Invite(D, 2, True))
    network.do(Join(E, D, 2))
    network.do(Revoke(B, D, keeps))
    assert "which it issued" in network.reply(B)
    assert "which remain members unless you revoke them: e\n" in network.reply(B)
    assert network.neighbours(E) == "abc"
    network.do(DeleteHostKey(D, 1), Wipe(D), Join(D, A, 1), wait_ms=60_000)
    assert network.neighbours(D) == ("abce" if keeps else "")


def test_revoking_cancels_an_invitation_that_the_host_has_but_did_not_need() -> None:
    network = Network()
    network.do(Invite(A, 1, True), Unlock(A))
    network.do(Join(D, A, 1))
    network.do(Lock(A), Revoke(A, D))
    assert "Cancelled invitation invitation-0, with which it joined" in network.reply(A)


def test_of_two_hosts_that_present_a_single_use_invitation_at_once_only_one_is_admitted() -> None:
    network = Network()
    network.do(Invite(B, 1))
    network.do(Kill(B), Start(B), Pause(B, 1_000), Join(D, B, 1), Join(E, B, 1), wait_ms=60_000)
    assert network.neighbours(B) in ("acd", "ace")


def test_a_revoked_key_is_rejected_with_a_valid_invitation_and_after_an_unlock() -> None:
    network = Network()
    network.do(Revoke(A, C), Invite(A, 1))
    network.do(Join(C, A, 1))
    network.do(Unlock(A), wait_ms=60_000)
    assert (network.neighbours(C), network.is_locked(A)) == ("", False)


def test_a_host_cannot_revoke_itself() -> None:
    network = Network()
    network.simulation.operate(network.world.hosts[B], RevokeHost("b"))
    assert "cannot revoke its own key" in network.reply(B)


def test_two_hosts_that_revoke_each_other_are_both_revoked_if_both_are_heard() -> None:
    network = Network()
    network.do(Invite(A, 1))
    network.do(Join(D, A, 1))
    network.do(Split((A, B)))
    network.do(Revoke(B, C), Revoke(C, B))
    network.do(Heal(), wait_ms=60_000)
    assert (network.neighbours(A), network.neighbours(D)) == ("d", "a")


@pytest.mark.parametrize("action", [Lock(A), Revoke(A, C)])
def test_a_lock_or_revocation_wins_over_concurrent_unlocks(action: Action) -> None:
    network = Network()
    network.do(Split((A,)))
    network.do(action, Unlock(C))
    network.do(Lock(C))
    network.do(Unlock(C))
    assert not network.is_locked(B)
    network.do(Heal(), wait_ms=60_000)
    assert network.is_locked(A)
    assert network.is_locked(B)


def test_a_host_that_joins_through_a_member_that_has_not_heard_of_the_lock_is_not_a_member() -> None:
    network = Network(is_locked=False)
    network.do(Split((C, D)))
    network.do(Lock(A), Join(D, C))
    assert "c" in network.neighbours(D)
    network.do(Heal(), wait_ms=60_000)
    network.do(Lock(A), wait_ms=60_000)
    assert peer_name(D) in network.replica(A).facts.peers()
    assert (network.neighbours(C), network.neighbours(D)) == ("ab", "")


def test_a_host_without_its_journal_stays_locked_and_recognises_its_neighbours() -> None:
    network = Network()
    network.do(Revoke(B, C))
    network.do(Kill(A), Wipe(B), Start(B), Join(D, B), Join(C, B), wait_ms=60_000)
    assert network.neighbours(B) == ""
    network.do(Start(A), wait_ms=60_000)
    assert network.neighbours(B) == "a"


def test_the_lock_is_published_again_after_all_journals_are_lost() -> None:
    network = Network()
    network.do(Revoke(A, C), CutPower(C))
    network.do(Wipe(A), Wipe(B), Start(A), Start(B))
    network.do(Invite(A, 1))
    network.do(Join(D, A, 1))
    assert network.replica(D).admission.access_list().entries == network.replica(A).admission.access_list().entries
    assert network.neighbours(D) == "ab"


def test_a_used_invitation_stays_used_when_its_issuer_loses_its_journal() -> None:
    network = Network()
    network.do(Invite(B, 1))
    network.do(Join(D, B, 1))
    network.do(Wipe(B), Start(B), Join(E, B, 1), wait_ms=60_000)
    assert "the invitation of this host was already used by another host" in network.hangups(E)
    assert network.neighbours(B) == "acd"


def test_membership_survives_a_password_change() -> None:
    network = Network()
    for old in ("first", ""):
        for host in (A, B, C):
            network.do(SetPassword(host, "second", old))
    assert (network.neighbours(A), network.is_locked(A)) == ("bc", True)


def test_locks_revocations_and_admissions_outlive_the_host_that_wrote_them() -> None:
    network = Network(is_locked=False)
    network.do(Lock(B))
    network.do(Invite(B, 1), Revoke(B, C))
    network.do(Join(D, B, 1))
    network.remove_and_purge(C, by=A)
    network.remove_and_purge(B, by=A)
    facts = network.replica(A).facts
    assert len({key for _, key, _ in facts.all(AccessRecord)}) == 4
    assert {record.nickname for _, _, record in facts.all(AdmissionRecord)} == {"a", "d"}
    assert "lock.republished" not in network.world.marks
    network.do(Start(C), Start(B), Join(D, A), wait_ms=60_000)
    assert network.neighbours(A) == "d"


@pytest.mark.parametrize("lifetime_ms", [60_000, DAY_MS])
def test_a_forgotten_host_returns_only_if_its_saved_invitation_is_still_valid(lifetime_ms: int) -> None:
    network = Network()
    network.do(Invite(A, 1, True, lifetime_ms))
    network.do(Join(D, A, 1))
    network.remove_and_purge(D, by=A)
    network.do(Start(D), wait_ms=120_000)
    assert network.neighbours(D) == ("abc" if lifetime_ms == DAY_MS else "")


def test_invitations_are_deleted_a_week_after_they_expire() -> None:
    network = Network()
    network.do(Invite(A, 1), StepClock(A, 7 * DAY_MS), wait_ms=70_000)
    assert network.replica(B).facts.has(InvitationRecord)
    network.do(StepClock(A, DAY_MS), wait_ms=70_000)
    assert not network.replica(B).facts.has(InvitationRecord)


def test_member_is_not_stopped_by_a_peer_that_has_missed_its_admission() -> None:
    network = Network()
    is_verdict = network.replica(A).mesh.sessions.is_network_verdict
    assert not is_verdict("the network is locked, and this host is not a member and has no invitation")
    assert is_verdict("this host was revoked")

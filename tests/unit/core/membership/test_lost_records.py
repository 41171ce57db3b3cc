"""Tests what a host republishes or reports when a peer's stream replaces the copy that it held."""

from dataclasses import replace

import pytest

from core.defaults import EXTERN
from core.dns.registry import DNS_ADD
from core.events import CommandReceived, PolicySet
from core.facts.keys import name_key, peer_key, policy_key
from core.facts.record_register import KUBERNETES
from core.facts.types import NameRecord, PeerRecord, PolicyRecord, gone, put
from core.health.problems import Problem
from core.membership.lost_records import REPORTED_MS
from core.protocol.messages import Deltas
from core.types import Instant, address_of, utc_text
from crdt.fact import Change, Origin
from crdt.stream import DELETIONS_KEPT_MAX, Stream
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook
from tests.unit.core.policy.policy_host import WEB_FROM_API, policy

KEY, POLICY = policy_key("default", "web-from-api"), PolicyRecord(3, WEB_FROM_API, "anna", 1_000)
ADDRESS = address_of("192.0.2.7")
PRINTER = put(
    name_key(EXTERN, "printer.weave.local.", ADDRESS),
    NameRecord(EXTERN, "printer.weave.local.", ADDRESS, -1, DNS_ADD, 0),
)
BOOT = [put(peer_key(), PeerRecord("server", "1", 6783, 0))] * 3
CHURN = [gone(f"other/{number}", NameRecord) for number in range(2 * DELETIONS_KEPT_MAX)]


class Peer(Playbook):
    def __init__(self, *held: Change) -> None:
        super().__init__()
        self.start()
        self.session(1, LOW)
        self.receives(*held)

    def receives(self, *changes: Change, writer: str = LOW, incarnation: int = 1) -> None:
        self.hears(1, Deltas((Stream.empty(Origin(writer, incarnation)).append(changes).delta(0),)))

    def copies(self) -> list[PolicyRecord]:
        return [record for _, record in self.replica.facts.of(ME, PolicyRecord)]

    def warnings(self) -> str:
        problems = self.replica.describe(Instant(self.now_ms, 0)).problems
        return "".join(problem.text for problem in problems if problem.kind == Problem.RECORDS_LOST)


@pytest.mark.parametrize(
    ("lost", "copies"),
    [
        (put(KEY, POLICY), [POLICY]),
        (put(KEY, replace(POLICY, author=KUBERNETES)), []),
        (put("ip/web/1", POLICY), []),
    ],
)
def test_only_the_policies_of_users_are_republished(lost: Change, copies: list[PolicyRecord]) -> None:
    peer = Peer(lost)
    peer.receives(*BOOT)
    assert (peer.copies(), peer.warnings()) == (copies, "")


def test_a_change_on_the_restored_host_wins_over_the_revision_that_it_has_lost() -> None:
    peer = Peer(put(KEY, POLICY))
    peer.receives(*BOOT, put(KEY, PolicyRecord(2, "", "anna", 2_000)))
    assert not peer.replica.policy.registry.known


@pytest.mark.parametrize("other", [POLICY, replace(POLICY, revision=4, document="")])
def test_a_policy_that_another_host_has_copied_or_removed_is_not_republished(other: PolicyRecord) -> None:
    peer = Peer(put(KEY, POLICY))
    peer.receives(put(KEY, other), writer=HIGH)
    peer.receives(*BOOT)
    assert not peer.copies()


def test_a_removal_stays_in_force_until_a_reinstalled_host_has_adopted_it() -> None:
    peer = Peer(put(KEY, replace(POLICY, revision=4, document="")))
    peer.receives(put(KEY, POLICY), writer=HIGH)
    peer.receives(*BOOT, incarnation=2)
    assert not peer.replica.policy.registry.known


def test_a_host_that_is_far_behind_takes_forgotten_deletions_for_no_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("core.membership.lost_records.REMOVED_MAX", 1)
    held = (PRINTER, put(KEY, POLICY))
    peer, later_removal = Peer(*held), put(policy_key("default", "later"), replace(POLICY, document=""))
    peer.receives(*held, gone(PRINTER.key, NameRecord), gone(KEY, PolicyRecord), later_removal, *CHURN)
    assert (peer.copies(), peer.warnings()) == ([], "")


@pytest.mark.parametrize("is_added_again", [True, False])
def test_a_lost_dns_record_is_reported_until_it_is_back_or_for_a_day(is_added_again: bool) -> None:
    peer = Peer(PRINTER)
    peer.receives(*BOOT)
    assert "the DNS record printer.weave.local. 192.0.2.7" in peer.warnings()
    peer.advance(0 if is_added_again else REPORTED_MS)
    peer.receives(*BOOT, PRINTER if is_added_again else BOOT[0])
    assert not peer.warnings()


@pytest.mark.parametrize("is_lost_winner", [True, False])
def test_host_with_room_for_one_side_of_a_conflict_keeps_the_winner_and_reports_the_loser(is_lost_winner: bool) -> None:
    peer = Peer(*BOOT[:1])
    peer.link_down(1)
    peer.happens(CommandReceived(1, PolicySet((policy("web-from-api", {"podSelector": {}}),), "ben")))
    (own,) = peer.copies()
    number = own.revision + (1 if is_lost_winner else -1)
    concurrent = replace(POLICY, revision=number, seen=(0, number))
    peer.session(1, LOW)
    peer.receives(*BOOT[:1], put(KEY, concurrent))
    peer.receives(*BOOT)
    winner, loser = (concurrent, own) if is_lost_winner else (own, concurrent)
    assert peer.copies() == [known.record for known in peer.replica.policy.registry.known.values()] == [winner]
    assert f"the policy default/web-from-api from {utc_text(loser.at_ms)}" in peer.warnings()

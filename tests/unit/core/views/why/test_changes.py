"""Tests that `weave why` names the hosts that applied and removed policies, services and invitations."""

import random
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.http import history_text
from adapters.agent.storage.history import History
from core.config import Config
from core.effects import Persist
from core.facts.keys import access_key, admission_key, invitation_key, peer_key, policy_key, service_key
from core.facts.types import (
    AccessRecord,
    AdmissionRecord,
    InvitationRecord,
    PeerRecord,
    PolicyRecord,
    ServiceRecord,
    gone,
    put,
)
from core.types import PeerName, Ticket
from core.views.past_status import Past
from core.views.why.changes import CHANGES_MAX
from core.views.why.explain import Explanation, explain
from crdt.fact import Change, Delta, Origin
from crdt.store import Store
from tests.unit.core.views.why.explanations import lines

ANN, BOB, CAT = (PeerName(f"7e:00:00:00:00:0{number}") for number in (1, 2, 3))
CONFIG = Config(ANN, "ann")
GUARD = policy_key("shop", "guard")
INVITATION = "0123456789abcdef0123456789abcdef"
ISSUED = put(invitation_key(INVITATION), InvitationRecord(INVITATION, "key", True, 10**9))
CANCELLED = put(access_key("cancelled", INVITATION), AccessRecord())


class Network:
    """The facts of three hosts, and the history file of the first. Each write takes a second."""

    def __init__(self, path: Path) -> None:
        self._path, self._store, self.now_ms = path, Store(), 1_000
        self._history = History(path, self._streams, size_max=1 << 22)
        self._history.begin({}, self.now_ms)
        for peer, nickname in ((ANN, "ann"), (BOB, "bob"), (CAT, "cat")):
            self.write(peer, put(peer_key(), PeerRecord(nickname, "1", 6783, 0)))

    def write(self, peer: PeerName, *changes: Change) -> None:
        self.now_ms += 1_000
        delta = self._store.write(Origin(peer, 1), changes)
        self._history.append([(self.now_ms, Persist(Ticket(1), (delta,), (), sync=True))])

    def set_policy(self, peer: PeerName, revision: int, document: str, author: str = "root") -> PolicyRecord:
        record = PolicyRecord(revision, document, author, self.now_ms + 1_000, writer=peer)
        self.write(peer, put(GUARD, record))
        return record

    def why(self, what: str) -> Explanation:
        return history_text.why(CONFIG, self._path, self.now_ms, self._streams(), what)

    def why_without_history(self, what: str, *, is_root: bool = True) -> Explanation:
        past = Past(CONFIG, self._streams(), self.now_ms, random.Random(0))
        return explain(what, past, (), "it is damaged", is_root=is_root)

    def _streams(self) -> list[Delta]:
        return [self._store.delta_for(origin, 0) for origin in self._store.origins()]


@pytest.fixture
def network(tmp_path: Path) -> Network:
    return Network(tmp_path / "history.db")


def test_a_policy_lists_each_change_with_its_host_also_after_the_records_are_deleted(network: Network) -> None:
    network.set_policy(ANN, 1, "{}")
    network.set_policy(BOB, 2, "", author="guest")
    network.write(ANN, gone(GUARD, PolicyRecord))
    removal, applied = "bob removed the policy shop/guard (user guest)", "ann applied the policy shop/guard (user root)"
    explanation = network.why("shop/guard")
    assert (explanation.kind, explanation.headline) == ("policy", "the policy shop/guard was removed")
    assert [(step.text, step.at_ms, step.is_main) for step in explanation.steps] == [
        (removal, 6_000, True),
        (applied, 5_000, False),
    ]
    assert [line for line in lines(network.why("bob")) if "policy" in line] == [removal]
    assert [line for line in lines(network.why("ann")) if "policy" in line] == [applied]
    assert lines(network.why_without_history("shop/guard")) == [removal, "  earlier changes are unknown: it is damaged"]
    assert "no policy has that name (1 searched); similar: shop/guard" in lines(network.why("shop/gaurd"))


def test_the_version_in_force_comes_first_although_its_clock_is_behind(network: Network) -> None:
    network.set_policy(BOB, 1, "")
    network.write(CAT, put(GUARD, PolicyRecord(2, "{}", "", 1, writer=CAT)))
    explanation = network.why("shop/guard")
    assert explanation.headline == "the policy shop/guard is defined"
    assert lines(explanation)[0].startswith("cat applied the policy shop/guard; received here")


def test_a_copy_is_not_a_change_of_its_holder(network: Network) -> None:
    record = network.set_policy(BOB, 1, "{}")
    network.write(CAT, put(GUARD, replace(record, revision=2)))
    assert lines(network.why("shop/guard")) == ["bob applied the policy shop/guard (user root)"]
    assert not any("policy" in line for line in lines(network.why("cat")))


def test_a_record_that_names_another_writer_shows_its_holder(network: Network) -> None:
    network.write(CAT, put(GUARD, PolicyRecord(1, "", "", network.now_ms, writer=BOB)))
    assert lines(network.why("shop/guard")) == ["bob removed the policy shop/guard, according to the copy on cat"]


def test_a_copy_from_kubernetes_is_not_a_change_of_its_node(network: Network) -> None:
    network.write(BOB, put(GUARD, PolicyRecord(1, "{}", "kubernetes", network.now_ms, "cluster")))
    assert lines(network.why("shop/guard")) == ["bob copied the policy shop/guard from the Kubernetes API server"]
    assert not any("policy" in line for line in lines(network.why("bob")))


def test_a_policy_that_one_of_two_clusters_has_removed_is_still_defined(network: Network) -> None:
    network.write(BOB, put(GUARD, PolicyRecord(1, "{}", "kubernetes", network.now_ms, "east")))
    network.write(CAT, put(GUARD, PolicyRecord(2, "", "kubernetes", network.now_ms, "west")))
    explanation = network.why("shop/guard")
    assert explanation.headline == "the policy shop/guard is defined"
    assert lines(explanation)[0].startswith("bob copied the policy")


def test_a_host_lists_the_exports_that_it_defined_and_removed(network: Network) -> None:
    export = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "", network.now_ms, writer=BOB)
    network.write(BOB, put(service_key("web"), export))
    network.write(BOB, put(service_key("web"), replace(export, revision=2, kind="", at_ms=network.now_ms)))
    changes = [line for line in lines(network.why("bob")) if "web" in line]
    assert changes == ["bob removed the service web", "bob defined the export web"]


def test_an_invitation_shows_who_issued_used_and_cancelled_it(network: Network) -> None:
    network.write(CAT, ISSUED)
    admission = AdmissionRecord("new", "7e:00:00:00:00:04", "dan", INVITATION, "key", "cat", network.now_ms + 1)
    network.write(CAT, put(admission_key("new", INVITATION), admission))
    network.write(BOB, CANCELLED)
    network.write(ANN, CANCELLED)
    network.write(CAT, gone(ISSUED.key, InvitationRecord))
    cancelled, issued = "bob cancelled the invitation 0123456789ab", "cat issued the reusable invitation 0123456789ab"
    assert lines(network.why("0123456789ab")) == [cancelled, "cat admitted dan with it", issued]
    assert cancelled in lines(network.why("bob"))
    assert issued in lines(network.why("cat"))
    assert not any("invitation" in line for line in lines(network.why("ann")))
    assert network.why("0123456789a").kind == "unknown"


def test_without_the_history_no_holder_of_a_cancellation_is_blamed(network: Network) -> None:
    network.write(CAT, ISSUED)
    network.write(BOB, CANCELLED)
    assert "bob cancelled the invitation 0123456789ab, or has copied its cancellation" in lines(
        network.why_without_history("0123456789ab")
    )


def test_only_root_sees_invitations(network: Network) -> None:
    network.write(CAT, ISSUED, CANCELLED)
    assert network.why_without_history(INVITATION, is_root=False).kind == "unknown"
    assert not any("invitation" in line for line in lines(network.why_without_history("cat", is_root=False)))


def test_only_the_newest_changes_are_listed(network: Network) -> None:
    for revision in range(1, CHANGES_MAX + 3):
        network.set_policy(BOB, revision, "{}")
    steps = network.why("bob").steps
    assert sum("applied the policy" in step.text for step in steps) == CHANGES_MAX
    assert max(step.at_ms for step in steps) == network.now_ms
    assert "earlier changes: 2" in [step.text for step in steps]

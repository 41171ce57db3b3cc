"""Tests which policies and namespace labels are in force, and how they are replicated."""

import json

import pytest

from core.events import (
    ClusterNode,
    NodesListed,
    PoliciesListed,
    PolicyRemove,
)
from core.facts.keys import policy_key
from core.facts.record_register import REVISION_MAX
from core.facts.types import PolicyRecord, gone, put
from core.policy import registry
from core.types import Instant
from tests.unit.core.playbook import ME
from tests.unit.core.policy.enforcing_host import CLOSED, ClusterHost
from tests.unit.core.policy.policy_host import OTHER, WEB_FROM_API, PolicyHost, policy


def test_one_invalid_policy_rejects_the_whole_batch():
    host = PolicyHost()
    invalid = policy("wrong", {"podSelector": {}, "ingress": [{"form": []}]})
    assert "unknown field 'form'" in host.apply_policies(CLOSED, invalid)
    assert not host.book.replica.policy.registry.known


def test_policy_outlives_its_deleted_fact_until_a_newer_revision_removes_it():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    key = policy_key("default", "closed")
    host.hears(OTHER, [put(key, PolicyRecord(5, CLOSED, "ben", 0))])
    assert not host.allows_ingress("c2", "10.32.0.99", 80)
    host.hears(OTHER, [gone(key, PolicyRecord)])
    assert not host.allows_ingress("c2", "10.32.0.99", 80)
    host.run_command(PolicyRemove(("closed",), "anna"))
    assert host.allows_ingress("c2", "10.32.0.99", 80)
    assert host.book.replica.facts.get(ME, key, PolicyRecord).revision > 5


def test_kubernetes_node_takes_policies_only_from_the_api_server():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    new = policy("new", {"podSelector": {}, "policyTypes": ["Ingress"], "tomorrow": 1})
    host.process(host.book.happens(PoliciesListed((new,), is_full_sync=True)))
    host.settle()
    assert not host.allows_ingress("c2", "10.32.0.99", 80), "a policy with unknown fields fails closed"
    assert "kubectl" in host.apply_policies(CLOSED)
    host.process(host.book.happens(PoliciesListed((), (policy_key("default", "new"),))))
    host.settle()
    assert host.allows_ingress("c2", "10.32.0.99", 80)


def test_removal_records_for_api_server_policies_are_bounded(monkeypatch):
    monkeypatch.setattr(registry, "REMOVED_MAX", 2)
    host = PolicyHost()
    node = ClusterNode("n1", "u1", ("10.0.0.1",))
    host.process(host.book.happens(NodesListed("cluster", "n1", 5, (node,), is_fresh=True)))
    host.process(host.book.happens(PoliciesListed((), is_full_sync=True)))
    for number in range(5):
        host.process(host.book.happens(PoliciesListed((policy(f"p{number}", {"podSelector": {}}),))))
        host.process(host.book.happens(PoliciesListed((), (policy_key("default", f"p{number}"),))))
    assert len(dict(host.book.replica.facts.of(ME, PolicyRecord))) == 2


def test_non_publishing_node_keeps_no_pending_copy_of_a_deleted_policy():
    host = PolicyHost()
    host.process(host.book.happens(PoliciesListed((CLOSED,), is_full_sync=True)))
    host.process(host.book.happens(PoliciesListed((), (policy_key("default", "closed"),))))
    assert not host.book.replica.policy.registry.has_pending_copies


def test_a_removed_policy_does_not_come_back_when_many_others_are_removed(monkeypatch):
    monkeypatch.setattr(registry, "REMOVED_MAX", 1)
    host = PolicyHost()
    host.hears(OTHER, [put(policy_key("default", "closed"), PolicyRecord(1, CLOSED, "bob", 0))])
    host.run_command(PolicyRemove(("closed",), "anna"))
    for number in range(3):
        host.apply_policies(policy(f"p{number}", {"podSelector": {}}))
        host.run_command(PolicyRemove((f"p{number}",), "anna"))
    assert not host.book.replica.policy.registry.known


def test_first_node_publishes_the_api_server_policies_as_facts():
    host = PolicyHost()
    node = ClusterNode("n1", "u1", ("10.0.0.1",))
    host.process(host.book.happens(NodesListed("cluster", "n1", 5, (node,), is_fresh=True)))
    host.process(host.book.happens(PoliciesListed((CLOSED, WEB_FROM_API), is_full_sync=True)))
    published = dict(host.book.replica.facts.of(ME, PolicyRecord))
    assert list(published) == ["policy/default/closed", "policy/default/web-from-api"]
    assert {record.author for record in published.values()} == {"kubernetes"}
    host.process(host.book.happens(PoliciesListed((WEB_FROM_API,), is_full_sync=True)))
    assert host.book.replica.facts.get(ME, "policy/default/closed", PolicyRecord).document == ""


@pytest.mark.parametrize("more", [{}, {"cluster": "b"}], ids=["0.2.0", "today"])
def test_node_does_not_delete_the_policies_of_another_cluster(more: dict[str, str]) -> None:
    host = ClusterHost()
    host.receive_policy(CLOSED, **more)
    host.process(host.book.happens(PoliciesListed((WEB_FROM_API,), is_full_sync=True)))
    assert list(host.own_policies()) == ["policy/default/web-from-api"]
    assert {record.cluster for record in host.own_policies().values()} == {"a"}


def test_policies_with_the_same_name_coexist_in_two_clusters() -> None:
    host = ClusterHost(CLOSED)
    host.receive_policy(policy("closed", {"podSelector": {"matchLabels": {"app": "b"}}}), 7, cluster="b")
    assert host.own_policies()["policy/default/closed"].document
    host.attach_with_labels("c2", "app=a")
    assert not host.allows_ingress("c2", "10.32.0.99", 80)
    status = host.book.replica.describe(Instant(0, 0)).policy
    assert [(entry.name, entry.author, entry.containers > 0) for entry in status.policies] == [
        ("default/closed", "kubernetes a", True),
        ("default/closed", "kubernetes b", False),
    ]


def test_namespace_labels_are_not_overridden_by_another_cluster() -> None:
    def namespace(team: str) -> str:
        return json.dumps({"kind": "Namespace", "metadata": {"name": "default", "labels": {"team": team}}})

    spec = {"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"team": "x"}}}]}]}
    host = ClusterHost(namespace("x"), policy("team", spec))
    host.attach_with_labels("c2")
    host.attach_with_labels("c3")
    (local_address,) = host.port("c3").addresses
    assert host.allows_ingress("c2", local_address, 80)
    host.receive_policy(namespace("y"), 9, cluster="b")
    assert host.allows_ingress("c2", local_address, 80)


def test_applying_the_policy_in_force_writes_nothing_and_says_so():
    host = PolicyHost()
    assert host.apply_policies(CLOSED) == ""
    written = host.book.replica.facts.of(ME, PolicyRecord)
    assert host.apply_policies(CLOSED) == "the policy default/closed is unchanged\n"
    assert host.book.replica.facts.of(ME, PolicyRecord) == written


def test_change_that_all_hosts_would_ignore_is_refused():
    host = PolicyHost()
    host.hears(OTHER, [put(policy_key("default", "closed"), PolicyRecord(REVISION_MAX - 1, "", "ben", 0))])
    assert "the last possible revision" in host.apply_policies(CLOSED)
    assert not host.book.replica.facts.of(ME, PolicyRecord)

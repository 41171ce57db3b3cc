"""Tests parsing of network policies from users, peers and API servers: any invalid input raises `PolicyError`."""

from __future__ import annotations

from typing import Any

import pytest

from core.policy.parse_network_policy import fail_closed_policy_of, policy_of
from core.policy.strict_reader import PolicyError

HEAD = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1", "metadata": {"name": "p"}}
LIST_OF_PROTOCOLS = {"podSelector": {}, "ingress": [{"ports": [{"protocol": ["TCP"], "port": 80}]}]}


@pytest.mark.parametrize("document", [{**HEAD, "kind": ["NetworkPolicy"]}, {**HEAD, "spec": LIST_OF_PROTOCOLS}])
def test_a_list_where_a_word_belongs_is_refused(document: dict[str, Any]) -> None:
    with pytest.raises(PolicyError, match="expected"):
        policy_of(document)


def test_a_policy_that_exists_with_such_a_list_is_closed() -> None:
    policy = fail_closed_policy_of({**HEAD, "spec": LIST_OF_PROTOCOLS})
    assert policy.ingress == ()
    assert "expected TCP, UDP, SCTP, not ['TCP']" in policy.problem


def test_an_exception_is_of_the_same_family_as_its_block() -> None:
    block = {"cidr": "::/0", "except": ["10.0.0.0/8"]}
    with pytest.raises(PolicyError, match=r"10\.0\.0\.0/8 is not within ::/0"):
        policy_of({**HEAD, "spec": {"podSelector": {}, "ingress": [{"from": [{"ipBlock": block}]}]}})


def with_rule(rule: dict[str, Any]) -> dict[str, Any]:
    return {**HEAD, "spec": {"podSelector": {}, "ingress": [rule]}}


def test_a_port_number_as_text_is_refused_and_closes_no_other_port_of_a_stored_policy() -> None:
    document = with_rule({"ports": [{"port": "5432"}, {"port": 80}]})
    with pytest.raises(PolicyError, match="without quotation marks"):
        policy_of(document)
    stored = fail_closed_policy_of(document)
    assert "'5432'" in stored.problem
    assert len(stored.ingress[0].ports) == 2


@pytest.mark.parametrize(
    ("written", "meant"),
    [("010.000.0.0/08", "10.0.0.0/8"), ("100.0.0.0/8",) * 2, ("fd00:00a01::/032", "fd00:a01::/32")],
)
def test_leading_zeros_mean_nothing(written: str, meant: str) -> None:
    policy = policy_of(with_rule({"from": [{"ipBlock": {"cidr": written}}]}))
    assert str(policy.ingress[0].peers[0].cidr) == meant


def test_a_rule_that_accepts_an_unknown_peer_matches_nothing() -> None:
    rule = {"action": "Accept", "from": [{"namespaces": {}}, {"serviceAccounts": {}}]}
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "ingress": [rule]}
    assert fail_closed_policy_of({**HEAD, "kind": "ClusterNetworkPolicy", "spec": spec}).ingress[0].peers == ()


def test_both_versions_of_a_cluster_policy_mean_the_same_and_others_are_refused() -> None:
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}}
    alpha, beta, unknown = (
        {**HEAD, "kind": "ClusterNetworkPolicy", "apiVersion": f"policy.networking.k8s.io/{version}", "spec": spec}
        for version in ("v1alpha2", "v1beta1", "v2")
    )
    assert policy_of(beta) == policy_of(alpha)
    with pytest.raises(PolicyError, match=r"must be .*v1alpha2 or .*v1beta1"):
        policy_of(unknown)

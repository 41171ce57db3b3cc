"""Tests parsing of network policies from users, peers and API servers: any invalid input raises `PolicyError`."""

from typing import Any

import pytest

from core.policy.parse_network_policy import fail_closed_policy_of, policy_of
from core.policy.strict_reader import PolicyError

HEAD = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1", "metadata": {"name": "p"}}
LIST_OF_PROTOCOLS = {"podSelector": {}, "ingress": [{"ports": [{"protocol": ["TCP"], "port": 80}]}]}


@pytest.mark.parametrize("document", [{**HEAD, "kind": ["NetworkPolicy"]}, {**HEAD, "spec": LIST_OF_PROTOCOLS}])
def test_list_in_place_of_a_string_is_rejected(document: dict[str, Any]) -> None:
    with pytest.raises(PolicyError, match="expected"):
        policy_of(document)


def test_stored_policy_with_a_list_as_protocol_fails_closed() -> None:
    policy = fail_closed_policy_of({**HEAD, "spec": LIST_OF_PROTOCOLS})
    assert policy.ingress == ()
    assert "expected TCP, UDP, SCTP, not ['TCP']" in policy.problem


def test_ip_block_except_of_another_address_family_is_rejected() -> None:
    block = {"cidr": "::/0", "except": ["10.0.0.0/8"]}
    with pytest.raises(PolicyError, match=r"10\.0\.0\.0/8 is not within ::/0"):
        policy_of({**HEAD, "spec": {"podSelector": {}, "ingress": [{"from": [{"ipBlock": block}]}]}})


def with_rule(rule: dict[str, Any]) -> dict[str, Any]:
    return {**HEAD, "spec": {"podSelector": {}, "ingress": [rule]}}


def test_quoted_port_number_is_rejected_but_a_stored_policy_keeps_its_other_ports() -> None:
    document = with_rule({"ports": [{"port": "5432"}, {"port": 80}]})
    with pytest.raises(PolicyError, match="without quotation marks"):
        policy_of(document)
    stored = fail_closed_policy_of(document)
    assert "'5432'" in stored.problem
    assert len(stored.ingress[0].ports) == 2


@pytest.mark.parametrize(
    ("written", "expected"),
    [("010.000.0.0/08", "10.0.0.0/8"), ("100.0.0.0/8",) * 2, ("fd00:00a01::/032", "fd00:a01::/32")],
)
def test_leading_zeros_in_a_cidr_are_ignored(written: str, expected: str) -> None:
    policy = policy_of(with_rule({"from": [{"ipBlock": {"cidr": written}}]}))
    assert str(policy.ingress[0].peers[0].cidr) == expected


def test_accept_rule_with_an_unknown_peer_type_matches_nothing() -> None:
    rule = {"action": "Accept", "from": [{"namespaces": {}}, {"serviceAccounts": {}}]}
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "ingress": [rule]}
    assert fail_closed_policy_of({**HEAD, "kind": "ClusterNetworkPolicy", "spec": spec}).ingress[0].peers == ()


def test_cluster_policy_accepts_v1alpha2_and_v1beta1_and_rejects_other_versions() -> None:
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}}
    alpha, beta, unknown = (
        {**HEAD, "kind": "ClusterNetworkPolicy", "apiVersion": f"policy.networking.k8s.io/{version}", "spec": spec}
        for version in ("v1alpha2", "v1beta1", "v2")
    )
    assert policy_of(beta) == policy_of(alpha)
    with pytest.raises(PolicyError, match=r"must be .*v1alpha2 or .*v1beta1"):
        policy_of(unknown)

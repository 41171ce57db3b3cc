"""Tests the verdicts for the protocols and ports of one group of remote addresses."""

from typing import Any

from core.kernel.policy_objects import verdict
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.parse_network_policy import policy_of
from core.types import address_of, subnet_of
from tests.unit.core.policy.compiled import TCP, WEB, class_at


def allows_egress(rules: list[dict[str, Any]], port: int) -> bool:
    """Return whether a container can send to an overlay address that this host does not know.

    A ClusterNetworkPolicy has these egress rules, and a NetworkPolicy denies everything else.
    """
    tables = Tables((subnet_of("10.32.0.0/16"),))
    head = {
        "kind": "ClusterNetworkPolicy",
        "apiVersion": "policy.networking.k8s.io/v1alpha2",
        "metadata": {"name": "p"},
    }
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "egress": rules}
    tables.set_policy("p", policy_of({**head, "spec": spec}))
    head = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1", "metadata": {"name": "q"}}
    tables.set_policy("q", policy_of({**head, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}}))
    tables.set_workload(WEB, Workload("default", addresses=(address_of("10.32.0.1"),)), is_local=True)
    tables.refresh()
    return verdict(tables.entries, tables.sets_of(WEB).out_of, class_at(tables, "10.32.9.9"), TCP, port)


ALL = {"action": "Accept", "to": [{"networks": ["0.0.0.0/0"]}]}
TEST = [{"namespaces": {"matchLabels": {"kubernetes.io/metadata.name": "test"}}}]


def test_unknown_container_does_not_bypass_a_pass_rule() -> None:
    assert allows_egress([ALL], 80)
    assert not allows_egress([{"action": "Pass", "to": TEST}, ALL], 80)
    http = [{"tcp": {"destinationPort": {"number": 80}}}]
    assert allows_egress([{"action": "Pass", "to": TEST, "protocols": http}, ALL], 81)


def test_unknown_container_does_not_bypass_a_named_port_deny_rule() -> None:
    named = [{"destinationNamedPort": "http"}]
    assert not allows_egress([{"action": "Deny", "to": TEST, "protocols": named}, ALL], 80)
    assert not allows_egress([{"action": "Deny", "to": [{"networks": ["10.0.0.0/8"]}], "protocols": named}, ALL], 80)

"""Tests the kernel tables that are computed from network policies, labels and addresses."""

from __future__ import annotations

from typing import Any

import pytest

from core.kernel.policy_objects import ANY_CLASS, AddressClass, BlockClass, ClassId, verdict
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.parse_network_policy import policy_of
from core.types import address_of, cidr_of, subnet_of

TCP = 6
WEB = ("host", "web")


def allows_ingress(rules: list[dict[str, Any]], source: str) -> bool:
    """Return whether an address can reach a container that has these ingress rules."""
    tables = Tables()
    head = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1", "metadata": {"name": "p"}}
    tables.set_policy("p", policy_of({**head, "spec": {"podSelector": {}, "ingress": rules}}))
    tables.set_workload(WEB, Workload("default", addresses=(address_of("10.32.0.1"),)), is_local=True)
    tables.set_workload(("host", "api"), Workload("default", addresses=(address_of("10.32.0.2"),)))
    tables.refresh()
    return verdict(tables.entries, tables.sets_of(WEB).into, class_at(tables, source), TCP, 80)


def class_at(tables: Tables, source: str) -> ClassId:
    """Look up an address as the kernel does: by longest prefix match, with IPv4 mapped into IPv6."""
    known = tables.entries.get(("address", source))
    if isinstance(known, AddressClass):
        return known.class_id
    blocks = [(cidr_of(block.cidr).subnet, block) for block in tables.entries.values() if isinstance(block, BlockClass)]
    matching = [(subnet.size, block.class_id) for subnet, block in blocks if address_of(source) in subnet]
    return min(matching, default=(0, ANY_CLASS))[1]


@pytest.mark.parametrize("source", ["10.32.0.2", "10.32.0.3", "192.0.2.1"])
def test_ipv6_ip_block_does_not_match_ipv4_addresses(source: str) -> None:
    all_ipv6 = {"from": [{"ipBlock": {"cidr": "::/0"}}]}
    assert allows_ingress([all_ipv6], "2001:db8::1")
    assert not allows_ingress([all_ipv6], source)
    outside = {"from": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}}]}
    assert allows_ingress([all_ipv6, outside], source) == (source == "192.0.2.1")


def test_rule_with_thousands_of_ip_blocks_is_enforced() -> None:
    blocks = [f"{20 + index // 65_536}.{index // 256 % 256}.{index % 256}.0/24" for index in range(4_000)]
    rules = [{"from": [{"ipBlock": {"cidr": cidr}} for cidr in blocks]}]
    assert allows_ingress(rules, "20.15.159.1")
    assert not allows_ingress(rules, "20.15.160.1")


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


def test_previous_agents_rules_for_deleted_classes_are_removed() -> None:
    head = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1", "metadata": {"name": "p"}}
    rules = [{"from": [{"podSelector": {"matchLabels": {"app": "api"}}}]}]
    earlier, later = Tables(), Tables()
    earlier.set_workload(("host", "api"), Workload("default", (("app", "api"),), addresses=(address_of("10.32.0.2"),)))
    for tables in (earlier, later):
        tables.compare(earlier.entries.values())
        tables.set_policy("p", policy_of({**head, "spec": {"podSelector": {}, "ingress": rules}}))
        tables.set_workload(WEB, Workload("default", addresses=(address_of("10.32.0.1"),)), is_local=True)
        tables.refresh()
    obsolete = earlier.entries.keys() - later.entries.keys()
    assert obsolete
    assert {entry.key for entry in later.take_change().removed} == obsolete

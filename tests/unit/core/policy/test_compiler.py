"""Tests the kernel tables that are computed from network policies, labels and addresses."""

from typing import Any

import pytest

from core.kernel.policy_objects import verdict
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.parse_network_policy import policy_of
from core.types import address_of, subnet_of
from tests.unit.core.policy.compiled import TCP, WEB, class_at


def allows_ingress(rules: list[dict[str, Any]], source: str) -> bool:
    """Return whether an address can reach a container that has these ingress rules."""
    tables = Tables()
    head = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1", "metadata": {"name": "p"}}
    tables.set_policy("p", policy_of({**head, "spec": {"podSelector": {}, "ingress": rules}}))
    tables.set_workload(WEB, Workload("default", addresses=(address_of("10.32.0.1"),)), is_local=True)
    tables.set_workload(("host", "api"), Workload("default", addresses=(address_of("10.32.0.2"),)))
    tables.refresh()
    return verdict(tables.entries, tables.sets_of(WEB).into, class_at(tables, source), TCP, 80)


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


@pytest.mark.parametrize("direction", ["ingress", "egress"])
@pytest.mark.parametrize(
    ("address", "is_allowed"),
    [("10.32.0.9", False), ("fe80::1", False), ("febf::1", False), ("::", False), ("2001:db8::1", True)],
)
def test_deny_rule_for_all_namespaces_covers_every_address_that_a_container_may_use(
    direction: str, address: str, is_allowed: bool
) -> None:
    rule = {"action": "Deny", "from" if direction == "ingress" else "to": [{"namespaces": {}}]}
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, direction: [rule]}
    head = {"apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy"}
    tables = Tables((subnet_of("10.32.0.0/12"),))
    tables.set_policy("p", policy_of({**head, "metadata": {"name": "p"}, "spec": spec}))
    tables.set_workload(WEB, Workload("default", addresses=(address_of("10.32.0.1"),)), is_local=True)
    tables.refresh()
    sets = tables.sets_of(WEB)
    set_id = sets.into if direction == "ingress" else sets.out_of
    assert verdict(tables.entries, set_id, class_at(tables, address), TCP, 80) == is_allowed

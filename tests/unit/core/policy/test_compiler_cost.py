"""Tests that the cost of policies grows about linearly with their number, measured in function calls, not time."""

import cProfile
import json
from collections.abc import Callable
from typing import Any

import pytest

from core.events import PoliciesListed
from core.policy import registry
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.external_egress import outside_rules
from core.policy.parse_network_policy import policy_of
from core.types import address_of, subnet_of
from tests.unit.core.playbook import Playbook

Document = dict[str, Any]
WEB = ("host", "web")
DENY_ONE_PORT = {
    "kind": "ClusterNetworkPolicy",
    "apiVersion": "policy.networking.k8s.io/v1alpha2",
    "metadata": {"name": "deny"},
    "spec": {
        "tier": "Admin",
        "priority": 1,
        "subject": {"namespaces": {}},
        "ingress": [{"action": "Deny", "from": [{"namespaces": {}}], "protocols": [{"udp": {}}]}],
    },
}


def policy(name: int, **spec: object) -> Document:
    head = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1", "metadata": {"name": f"p{name}"}}
    return {**head, "spec": {"podSelector": {}, **spec}}


def rule(index: int, end: str = "from", network: str = "192.0") -> Document:
    block = {"ipBlock": {"cidr": f"{network}.{index // 250}.{index % 250}/32"}}
    return {"ports": [{"port": 1000 + 2 * index}], **({end: [block]} if end else {})}


SHAPES: dict[str, Callable[[range], list[Document]]] = {
    "ingress": lambda indexes: [policy(number, ingress=[rule(number)]) for number in indexes],
    "egress": lambda indexes: [policy(number, egress=[rule(number, "to")]) for number in indexes],
    "any peer": lambda indexes: [policy(number, ingress=[rule(number, "")]) for number in indexes],
    "one policy": lambda indexes: [policy(0, ingress=[rule(number) for number in indexes])],
    "unknown peers": lambda indexes: [
        DENY_ONE_PORT,
        *(policy(number, ingress=[rule(number, "from", "10.32")]) for number in indexes),
    ],
}


def calls_for(documents: list[Document]) -> int:
    policies, tables = list(map(policy_of, documents)), Tables((subnet_of("10.32.0.0/12"),))
    tables.set_workload(WEB, Workload("default", addresses=(address_of("10.40.0.1"),)), is_local=True)
    with cProfile.Profile() as profile:
        for parsed in policies:
            tables.set_policy(parsed.name, parsed)
        tables.refresh()
        if tables.sets_of(WEB).out_of in tables.sets:
            outside_rules(tables, tables.sets_of(WEB).out_of)
    assert len(tables.entries) >= len(documents)
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.parametrize("shape", SHAPES)
def test_table_computation_scales_linearly_with_the_number_of_rules(shape: str) -> None:
    assert calls_for(SHAPES[shape](range(400))) < 15 * calls_for(SHAPES[shape](range(40)))


def test_api_server_update_parses_only_the_changed_policy(monkeypatch: pytest.MonkeyPatch) -> None:
    host = Playbook()
    host.start()
    host.happens(PoliciesListed(tuple(json.dumps(policy(number)) for number in range(50)), is_full_sync=True))
    parsed, parse = [], registry.fail_closed_policy_of
    monkeypatch.setattr(registry, "fail_closed_policy_of", lambda document: parsed.append(document) or parse(document))
    host.happens(PoliciesListed((json.dumps(policy(50)),), ("policy/default/p0",)))
    assert [document["metadata"]["name"] for document in parsed] == ["p50"]
    assert len(host.replica.policy.registry.known) == 50

"""Tests the example policies from the Kubernetes documentation against their documented behaviour.

Source: kubernetes.io/docs/concepts/services-networking/network-policies, and network-policy-api.sigs.k8s.io.
"""

import pytest
import yaml

from core.kernel.policy_objects import verdict
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.model import TCP, UDP
from core.policy.parse_network_policy import fail_closed_policy_of, policy_of
from core.policy.strict_reader import PolicyError
from core.types import address_of, address_text, subnet_of
from tests.unit.core.policy.compiled import class_at

PODS = {
    "db": Workload("default", (("role", "db"),), (), (address_of("10.32.0.1"),)),
    "frontend": Workload("default", (("role", "frontend"),), (), (address_of("10.32.0.2"),)),
    "other": Workload("default", (), (), (address_of("10.32.0.3"),)),
    "project": Workload("myproject", (), (), (address_of("10.32.0.4"),)),
    "client": Workload("myproject", (("role", "client"),), (), (address_of("10.32.0.5"),)),
    "inside": Workload(None, (), (), (address_of("172.17.2.1"),)),
    "excepted": Workload(None, (), (), (address_of("172.17.1.1"),)),
    "target": Workload(None, (), (), (address_of("10.0.0.9"),)),
}
HEAD = "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: p, namespace: default}\nspec:\n"
CLUSTER = "apiVersion: policy.networking.k8s.io/v1alpha2\nkind: ClusterNetworkPolicy\nmetadata: {name: c}\nspec:\n"
EXAMPLE = """
  podSelector: {matchLabels: {role: db}}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - ipBlock: {cidr: 172.17.0.0/16, except: [172.17.1.0/24]}
        - namespaceSelector: {matchLabels: {project: myproject}}
        - podSelector: {matchLabels: {role: frontend}}
      ports: [{protocol: TCP, port: 6379}]
  egress:
    - to: [{ipBlock: {cidr: 10.0.0.0/24}}]
      ports: [{protocol: TCP, port: 5978}]
"""


def reaches(texts: list[str], source: str, target: str, port: int, protocol: int = TCP) -> bool:
    tables = Tables((subnet_of("10.32.0.0/12"),))
    tables.set_namespace("myproject", {"project": "myproject"})
    for index, text in enumerate(texts):
        tables.set_policy(str(index), policy_of(yaml.safe_load(text)))
    for name, pod in PODS.items():
        tables.set_workload(("host", name), pod, is_local=True)
    tables.refresh()
    sender, receiver = ("host", source), ("host", target)
    classes = [class_at(tables, address_text(PODS[name].addresses[0])) for name in (source, target)]
    return verdict(tables.entries, tables.sets_of(sender).out_of, classes[1], protocol, port) and verdict(
        tables.entries, tables.sets_of(receiver).into, classes[0], protocol, port
    )


@pytest.mark.parametrize(
    ("source", "target", "port", "expected"),
    [
        ("frontend", "db", 6379, True),
        ("frontend", "db", 6380, False),
        ("project", "db", 6379, True),
        ("inside", "db", 6379, True),
        ("excepted", "db", 6379, False),
        ("other", "db", 6379, False),
        ("db", "target", 5978, True),
        ("db", "target", 80, False),
        ("db", "other", 5978, False),
        ("other", "frontend", 80, True),
    ],
)
def test_documented_example_policy_allows_only_the_listed_peers_and_ports(
    source: str, target: str, port: int, expected: bool
) -> None:
    assert reaches([HEAD + EXAMPLE], source, target, port) == expected


@pytest.mark.parametrize(
    ("spec", "into", "out_of"),
    [
        ("  podSelector: {}\n  policyTypes: [Ingress]", False, True),
        ("  podSelector: {}\n  ingress: [{}]\n  policyTypes: [Ingress]", True, True),
        ("  podSelector: {}\n  policyTypes: [Egress]", True, False),
        ("  podSelector: {}\n  egress: [{}]\n  policyTypes: [Egress]", True, True),
        ("  podSelector: {}\n  policyTypes: [Ingress, Egress]", False, False),
    ],
)
def test_default_deny_and_allow_policies_apply_per_direction(spec: str, into: bool, out_of: bool) -> None:
    assert reaches([HEAD + spec], "project", "other", 80) == into
    assert reaches([HEAD + spec], "other", "project", 80) == out_of


def test_selectors_are_anded_within_a_peer_and_ored_across_peers() -> None:
    rule = "  podSelector: {matchLabels: {role: db}}\n  ingress:\n    - from:\n"
    namespace, pod = (
        "namespaceSelector: {matchLabels: {project: myproject}}",
        "podSelector: {matchLabels: {role: client}}",
    )
    both, either = f"        - {{{namespace}, {pod}}}\n", f"        - {namespace}\n        - {pod}\n"
    assert [reaches([HEAD + rule + both], source_pod, "db", 80) for source_pod in ("client", "project")] == [
        True,
        False,
    ]
    assert [reaches([HEAD + rule + either], source_pod, "db", 80) for source_pod in ("client", "project")] == [
        True,
        True,
    ]


def test_end_port_range_is_inclusive_and_matches_only_its_protocol() -> None:
    text = HEAD + "  podSelector: {}\n  policyTypes: [Egress]\n  egress: [{ports: [{port: 32000, endPort: 32768}]}]"
    ports = (31_999, 32_000, 32_500, 32_768, 32_769)
    assert [reaches([text], "other", "project", port) for port in ports] == [False, True, True, True, False]
    assert not reaches([text], "other", "project", 32_000, UDP)


def test_admin_namespace_and_baseline_tiers_are_evaluated_in_order() -> None:
    deny = CLUSTER.replace("{name: c}", "{{name: c}}") + (
        "  tier: {tier}\n  priority: {priority}\n  subject: {{namespaces: {{}}}}\n"
        "  ingress: [{{action: {action}, from: [{{namespaces: {{matchLabels: {{project: myproject}}}}}}]}}]"
    )
    admin = deny.format(tier="Admin", priority=20, action="Deny")
    allow = HEAD + "  podSelector: {}\n  ingress: [{}]"
    baseline = deny.format(tier="Baseline", priority=1, action="Deny")
    assert not reaches([admin, allow], "project", "other", 80)
    assert reaches([admin, deny.format(tier="Admin", priority=10, action="Accept")], "project", "other", 80)
    assert reaches([admin, deny.format(tier="Admin", priority=10, action="Pass"), allow], "project", "other", 80)
    assert not reaches([baseline], "project", "other", 80)
    assert reaches([baseline, allow], "project", "other", 80)
    assert reaches([baseline], "frontend", "other", 80)


def test_unsupported_peer_types_are_rejected_or_fail_closed() -> None:
    text = CLUSTER + (
        "  tier: Admin\n  priority: 1\n  subject: {namespaces: {}}\n  egress:\n"
        "    - {action: Accept, to: [{domainNames: [example.com]}]}\n    - {action: Pass, to: [{planets: [mars]}]}"
    )
    with pytest.raises(PolicyError, match="domainNames cannot be enforced"):
        policy_of(yaml.safe_load(text))
    closed = fail_closed_policy_of(yaml.safe_load(text))
    accept, passed = closed.egress or ()
    assert accept.peers == ()
    assert (passed.action.value, passed.peers, passed.ports) == ("Deny", None, ())
    assert "planets" in closed.problem

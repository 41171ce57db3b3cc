"""Tests the size-limited copies of network policies that hosts replicate: an oversized policy fails closed."""

import json
import random
import zlib
from dataclasses import replace

import pytest

from core.facts.policy_copies import DOCUMENT_MAX, fits, is_placeholder, packed, unpacked
from core.facts.types import PolicyRecord, parse, put
from core.policy.parse_network_policy import API_VERSIONS, fail_closed_policy_of
from crdt.fact import FACT_BODY_SIZE_MAX


def record(addresses: int, kind: str = "NetworkPolicy") -> PolicyRecord:
    """Return a policy that allows egress to many addresses, which are random so that they compress poorly."""
    entropy = random.Random(1)
    blocks = [
        f"{entropy.randrange(1, 224)}.{entropy.randrange(1 << 8)}.0.{number % 256}/32" for number in range(addresses)
    ]
    labels = {"matchLabels": {"app": "web"}}
    specs = {
        "NetworkPolicy": {"podSelector": labels, "egress": [{"to": [{"ipBlock": {"cidr": cidr}} for cidr in blocks]}]},
        "ClusterNetworkPolicy": {
            "tier": "Admin",
            "priority": 1,
            "subject": {"namespaces": labels},
            "egress": [{"action": "Accept", "to": [{"networks": blocks}]}],
        },
    }
    metadata = {"name": "big", "labels": dict.fromkeys(blocks, "x")} if kind == "Namespace" else {"name": "big"}
    rest = {} if kind == "Namespace" else {"apiVersion": API_VERSIONS[kind], "spec": specs[kind]}
    return PolicyRecord(3, json.dumps({"kind": kind, "metadata": metadata, **rest}), "kubernetes", 7, "c1")


@pytest.mark.parametrize("addresses", [1, 100, 1_000])
def test_packed_policy_fits_into_a_fact_and_survives_a_round_trip(addresses: int) -> None:
    original = record(addresses)
    change = put("policy/default/big", packed(original))
    assert change.body is not None
    assert len(change.body) <= FACT_BODY_SIZE_MAX
    assert unpacked(parse(change.kind, change.body)) == original


@pytest.mark.parametrize(
    ("kind", "action"),
    [("NetworkPolicy", ""), ("ClusterNetworkPolicy", "Accept"), ("ClusterNetworkPolicy", "Deny")],
)
def test_oversized_policy_is_replaced_with_a_fail_closed_placeholder(kind: str, action: str) -> None:
    original = record(4_000, kind)
    original = replace(original, document=original.document.replace('"Accept"', f'"{action}"'))
    assert not fits(original.document)
    change = put("policy/default/big", packed(original))
    assert change.body is not None
    assert len(change.body) <= FACT_BODY_SIZE_MAX
    document = json.loads(unpacked(parse(change.kind, change.body)).document)
    placeholder, intended = fail_closed_policy_of(document), fail_closed_policy_of(json.loads(original.document))
    assert is_placeholder(document)
    assert not placeholder.problem, "version 0.2.0 can enforce it"
    assert (placeholder.subject, placeholder.tier, placeholder.priority) == (
        intended.subject,
        intended.tier,
        intended.priority,
    )
    assert not any(
        rule.action.value == "Accept" for rule in (*(placeholder.ingress or ()), *(placeholder.egress or ()))
    )
    assert (placeholder.egress is not None) == (kind == "NetworkPolicy" or action == "Deny")


def test_oversized_namespace_is_replicated_without_its_labels() -> None:
    reduced = packed(record(10_000, "Namespace"))
    assert "labels" not in json.loads(reduced.document)["metadata"]
    assert not reduced.compressed


@pytest.mark.parametrize("invalid", [b"x", zlib.compress(b"{}")[:-2], zlib.compress(b" " * DOCUMENT_MAX * 2)])
def test_corrupt_or_oversized_compressed_policy_falls_back_to_the_placeholder(invalid: bytes) -> None:
    assert unpacked(replace(record(1), document="{}", compressed=invalid)).document == "{}"

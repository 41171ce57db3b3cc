"""Tests the rows of the rule for unencrypted connections. `tests/sim/test_closed_by_default.py` tests its effects."""

from dataclasses import replace

import pytest

from core.config import SeedMode
from core.events import ClusterNode, NodesListed
from core.facts.keys import home_key, node_key
from core.facts.types import HomeRecord, NodeRecord, put
from core.mesh.connections.plaintext_rule import PlaintextRule
from tests.unit.core.contexts import context_of, introduce, link_to, publish, reach
from tests.unit.core.playbook import HIGH, LOW, ME

ADDRESSES = {
    "private": "10.0.0.9",
    "public": "203.0.113.9",
    "private-member": "10.0.0.2",
    "public-member": "203.0.113.2",
    "seen-node": "203.0.113.3",
    "listed-node": "203.0.113.4",
    "external-node": "203.0.113.5",
}
NODE = {"is_node": True}
NODES = "seen-node listed-node external-node"


def rule_with(listed: tuple[str, ...] | None, **settings: object) -> PlaintextRule:
    """`LOW` is a member outside the cluster, and `HIGH` the node with the UID `high`."""
    context = context_of()
    context.config = replace(context.config, **settings)  # type: ignore[arg-type]  # tests may set any option
    introduce(context, LOW, HIGH)
    reach(context, LOW, HIGH)
    for peer in (LOW, HIGH):
        publish(context, peer, put(home_key(), HomeRecord("10.32.0.0/12", "ring")))
    publish(context, HIGH, put(node_key(), NodeRecord("cluster", "high", "high", 1)), link_to(LOW, "10.0.0.2:6783"))
    publish(context, ME, link_to(LOW, "203.0.113.2:6783"), link_to(HIGH, "203.0.113.3:6783"))
    rule = PlaintextRule(context)
    if listed is not None:
        context.nodes = listed
        rule.nodes_listed(
            NodesListed("cluster", "me", 1, (ClusterNode("n", "n", ("203.0.113.4",), ("203.0.113.5",)),), True)
        )
    return rule


@pytest.mark.parametrize(
    ("settings", "listed", "accepted"),
    [
        pytest.param({}, None, "private private-member", id="host"),
        pytest.param({"trusted": ("203.0.113.8/30",)}, None, "private public private-member", id="trusted"),
        pytest.param({"accepts_none": True}, None, "private private-member public-member seen-node", id="changing"),
        pytest.param(NODE, ("high",), f"private-member {NODES}", id="node"),
        pytest.param(NODE, None, "private-member seen-node", id="node without its API server"),
        pytest.param(NODE, (), "private-member listed-node external-node", id="after the deletion of a node"),
        pytest.param(NODE | {"targets": ("x",)}, ("high",), f"private private-member {NODES}", id="KUBE_PEERS"),
        pytest.param(
            NODE | {"seed": SeedMode("observer")}, ("high",), f"private private-member {NODES}", id="observer"
        ),
    ],
)
def test_inbound_addresses(settings: dict[str, object], listed: tuple[str, ...] | None, accepted: str) -> None:
    rule = rule_with(listed, **settings)
    assert [name for name, host in ADDRESSES.items() if rule.accepts(host, is_dialled=False)] == accepted.split()


def test_node_may_dial_private_addresses_but_naming_a_public_one_is_no_consent() -> None:
    rule = rule_with((), is_node=True)
    assert rule.accepts(ADDRESSES["private"], is_dialled=True)
    assert not rule.accepts(ADDRESSES["public"], is_dialled=True)


def test_metrics_go_to_private_addresses_members_and_nodes() -> None:
    rule = rule_with((), is_node=True)
    assert [name for name, host in ADDRESSES.items() if not rule.is_insider(host)] == ["public"]

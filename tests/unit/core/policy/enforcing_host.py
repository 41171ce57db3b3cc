"""A host that enforces network policies, and sample policies for it."""

import json

from core.events import (
    ClusterNode,
    NodesListed,
    PoliciesListed,
)
from core.facts.keys import node_key, policy_key
from core.facts.types import NodeRecord, PolicyRecord, put
from tests.unit.core.playbook import ME
from tests.unit.core.policy.policy_host import OTHER, PolicyHost, policy

CLOSED = policy("closed", {"podSelector": {}})
DENY_EGRESS = policy("no-way-out", {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Egress"]})


class ClusterHost(PolicyHost):
    """A node of cluster `a` that receives facts from a node of cluster `b`."""

    def __init__(self, *policies: str) -> None:
        super().__init__()
        node = ClusterNode("n1", "u1", ("10.0.0.1",))
        self.process(self.book.happens(NodesListed("a", "n1", 5, (node,), is_fresh=True)))
        self.process(self.book.happens(PoliciesListed(policies, is_full_sync=True)))
        self.settle()

    def receive_policy(self, text: str, revision: int = 1, **more: str) -> None:
        metadata = json.loads(text)["metadata"]
        record = PolicyRecord(revision, text, "kubernetes", 0, **more)
        self.hears(
            OTHER,
            [
                put(node_key(), NodeRecord("b", "n1", "u2", 3)),
                put(
                    policy_key(
                        metadata.get("namespace", metadata["name"]), metadata["name"] * ("namespace" in metadata)
                    ),
                    record,
                ),
            ],
        )

    def own_policies(self) -> dict[str, PolicyRecord]:
        return dict(self.book.replica.facts.of(ME, PolicyRecord))

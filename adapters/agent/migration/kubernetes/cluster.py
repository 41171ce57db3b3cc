"""Reads and updates a node's progress in its migration from Weave Net, through the Kubernetes API server.

A label on the Node object holds the node's phase. `packaging/kubernetes/migrate.py` sets `pending` and then
`requested`; the agent sets `switching` and then `done`. Weave Net's DaemonSet selects only nodes in the first two
phases.

A node that cannot be migrated returns to `pending`, with the reason in an annotation.
"""

import asyncio
import contextlib
import json
from dataclasses import dataclass

from adapters.agent.kubernetes.api_client import ApiClient, ApiError, Json, metadata_of
from adapters.agent.kubernetes.api_objects import MIGRATION_LABEL, PENDING
from adapters.agent.kubernetes.node_agent import NAMESPACES, NODES
from adapters.agent.kubernetes.range_division import CONFIG_MAPS_PATH, NAME, NAMESPACE

SWITCHING, DONE = "switching", "done"
GATEWAY_LABEL, ERROR_ANNOTATION = "weavenet/gateway", "weavenet/migration-error"
OLD_DAEMON_SET = "weave-net-old"
PEER_LIST = "kube-peers.weave.works/peers"
"""The annotation of the ConfigMap in which Weave Net lists its peers. Source: its `prog/kube-utils`."""
POLL_S = 0.2


@dataclass(frozen=True, slots=True)
class Role:
    """A node's role in the migration, parsed from its labels."""

    phase: str
    """Empty for a node that has joined during the migration."""
    is_gateway: bool


class Cluster:
    """The API server, as one node uses it. Every method raises `ApiError`."""

    def __init__(self, client: ApiClient, node: str) -> None:
        self.client = client
        self.node = node

    async def await_request(self) -> Role:
        """Wait until this node is no longer pending."""
        selector = f"metadata.name={self.node}"
        while True:
            items, version = await self.client.items(NODES, selector)
            if not items:
                raise ApiError(f"it lists no node called {self.node}")
            if (role := _role(items[0])).phase != PENDING:
                return role
            async with contextlib.aclosing(self.client.watch(NODES, version, selector)) as events:
                async for kind, item in events:
                    if kind != "BOOKMARK" and _role(item).phase != PENDING:
                        break

    async def set_phase(self, phase: str, error: str = "") -> None:
        """Set the phase of this node."""
        metadata = {"labels": {MIGRATION_LABEL: phase}, "annotations": {ERROR_ANNOTATION: error or None}}
        await self.client.patch(f"{NODES}/{self.node}", {"metadata": metadata})

    async def has_old_pod(self) -> bool:
        """Return whether this node has a pod of Weave Net that is not being deleted."""
        pods, _ = await self.client.items(f"{NAMESPACES}/{NAMESPACE}/pods", f"spec.nodeName={self.node}")
        old = (meta for meta in map(metadata_of, pods) if (meta.get("labels") or {}).get("name") == OLD_DAEMON_SET)
        return any(not meta.get("deletionTimestamp") for meta in old)

    async def await_old_pod_deletion(self) -> None:
        """Wait until the DaemonSet controller has begun to delete this node's pod of Weave Net."""
        while await self.has_old_pod():
            await asyncio.sleep(POLL_S)

    async def leave_peer_list(self, peer: str) -> None:
        """Remove a peer from Weave Net's list, so that its routers never reclaim ranges that are ours now."""
        config_map = await self.client.read(f"{CONFIG_MAPS_PATH}/{NAME}")
        metadata = metadata_of(config_map)
        annotations = metadata.get("annotations") or {}
        try:
            peers = json.loads(annotations.get(PEER_LIST) or "{}").get("Peers") or []
            others = [entry for entry in peers if entry["PeerName"] != peer]
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise ApiError(f"the annotation {PEER_LIST} of ConfigMap {NAME} is malformed: {error!r}") from error
        if others != peers:
            changed = {**metadata, "annotations": {**annotations, PEER_LIST: json.dumps({"Peers": others})}}
            await self.client.write("PUT", f"{CONFIG_MAPS_PATH}/{NAME}", {**config_map, "metadata": changed})


def _role(node: Json) -> Role:
    labels = metadata_of(node).get("labels")
    labels = labels if isinstance(labels, dict) else {}
    return Role(str(labels.get(MIGRATION_LABEL, "")), GATEWAY_LABEL in labels)

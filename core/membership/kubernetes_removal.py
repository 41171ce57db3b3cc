"""Decides whether weavenet was removed from a Kubernetes cluster, so that an exiting agent cleans up its node.

The cleanup disconnects running pods, so it requires that the agent has seen all of these happen:
- Its DaemonSet was deleted.
- Its RBAC permissions were revoked. Some tools briefly delete a DaemonSet to replace it.
- The ConfigMap `weavenet-installed` was deleted at about the same time. All other objects have Weave Net's names,
  so deleting or pruning Weave Net's manifest deletes them too.

`adapters/agent/kubernetes/uninstall.py` gathers this evidence, and cleans up.
"""

from collections.abc import Collection

INSTALLED = "weavenet-installed"
"""The ConfigMap that only weavenet's manifest has."""
TOGETHER_S = 120.0
"""If that ConfigMap was deleted longer ago, it was not deleted with the DaemonSet."""
ORPHAN = "orphan"
"""The finalizer of an object that is deleted without its pods.

Source: kubernetes.io/docs/concepts/architecture/garbage-collection.
"""


def deletes_pods(event: str, *, is_terminating: bool, finalizers: Collection[str]) -> bool:
    """Return whether a watch event deletes a DaemonSet together with its pods."""
    return (event == "DELETED" or is_terminating) and ORPHAN not in finalizers


def why_kept(*, has_lost_permissions: bool, config_map_deleted_s: float | None, now_s: float) -> str:
    """Return why the deletion of the DaemonSet does not count as a removal; empty if it does."""
    if not has_lost_permissions:
        return "it was recreated or its RBAC objects may remain"
    if config_map_deleted_s is None or now_s > config_map_deleted_s + TOGETHER_S:
        return f"not together with the ConfigMap {INSTALLED}"
    return ""

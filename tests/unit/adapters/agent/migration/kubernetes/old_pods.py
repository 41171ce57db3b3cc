"""Sample pods of a node that runs Weave Net."""

from typing import Any

from core.membership.migration import OldInterface

INTERFACE = OldInterface(7, "/var/run/netns/cni-1", "eth0", "02:00:00:00:00:07", ("10.32.0.7/12",))


def pod(name: str, address: str = "", phase: str = "Running", **spec: Any) -> dict[str, Any]:
    metadata = {"namespace": "shop", "name": name, "uid": f"uid-{name}", "labels": {"app": name}}
    return {"metadata": metadata, "spec": {"nodeName": "old", **spec}, "status": {"podIP": address, "phase": phase}}

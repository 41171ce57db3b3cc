"""Builds pods as the API server describes them."""

from typing import Any

NODE = "dkk2"


def pod_named(namespace: str, name: str, uid: str, *, claims: str = "", app: str = "web") -> dict[str, Any]:
    metadata = {"namespace": namespace, "name": name, "uid": uid, "resourceVersion": "100001", "labels": {"app": app}}
    return {
        "metadata": metadata | ({"annotations": mirror_annotations(claims)} if claims else {}),
        "spec": {"nodeName": NODE},
    }


def mirror_annotations(uid: str) -> dict[str, str]:
    """Return the annotations of a kubelet's mirror pod, which any other pod can forge."""
    return {"kubernetes.io/config.hash": uid, "kubernetes.io/config.mirror": uid}

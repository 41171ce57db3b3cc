"""Extracts what network policies use to select a Docker container: its name, labels and namespace.

This is a namespace in the Kubernetes sense, taken from the label `weave.namespace` or else from the Compose project.
The Docker proxy and `weave attach` send these values with every attach request. The agent publishes them to other hosts
(`core/policy/workloads.py`) before it connects the container.
"""

from __future__ import annotations

from adapters.shared.docker.container import DockerContainer

NAMESPACE = "weave.namespace"
"""The label that sets a container's policy namespace."""
COMPOSE_PROJECT = "com.docker.compose.project"
"""The label with the Compose project, which is the namespace of containers that do not set one."""
CHANGES = "works.weave.changes"
"""The label in which the proxy records its changes to a container's settings. It is internal, so it is not published.
"""
DEFAULT = "default"
KEY_MAX, VALUE_MAX = 317, 63
"""The maximum lengths of a Kubernetes label's key and value. No policy can select longer ones."""
LABELS_MAX, SIZE_MAX = 96, 3_072
"""Limits on a container's label count and total bytes: below those of `core.policy.workloads`, and above normal use.
Images add labels with long descriptions and licences.
"""


def workload_form(inspected: DockerContainer) -> list[tuple[str, str]]:
    """Return the form fields for `/attach`.

    Labels that no policy can select are omitted. If the limits are exceeded, the longest labels are omitted too.
    """
    labels = inspected.labels
    selectable = [f"{key}={value}" for key, value in labels.items() if _is_selectable(key, value)]
    selectable.sort(key=lambda text: (len(text.encode()), text))
    size, kept = 0, []
    for text in selectable[:LABELS_MAX]:
        size += len(text.encode())
        if size <= SIZE_MAX:
            kept.append(text)
    namespace = next(
        (value for name in (NAMESPACE, COMPOSE_PROJECT) if _is_name(value := labels.get(name, ""))), DEFAULT
    )
    name = inspected.name or inspected.id[:12]
    return [("namespace", namespace), ("workload", name), *(("label", text) for text in sorted(kept))]


def _is_selectable(key: str, value: str) -> bool:
    fits = 0 < len(key) <= KEY_MAX and len(value) <= VALUE_MAX
    return fits and key.isprintable() and value.isprintable() and "=" not in key and key != CHANGES


def _is_name(text: str) -> bool:
    return 0 < len(text) <= VALUE_MAX and all(char.isascii() and (char.isalnum() or char in "-._") for char in text)

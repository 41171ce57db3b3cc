"""Derives what network policies use to select a Docker container: its namespace and its labels.

This is a namespace in the Kubernetes sense, taken from the label `weave.namespace` or else from the Compose project.
`weave attach` imports this module, so it imports only constants.
"""

from __future__ import annotations

from collections.abc import Mapping

from core.defaults import CHANGES_LABEL, COMPOSE_PROJECT

NAMESPACE = "weave.namespace"
"""The label that sets a container's policy namespace."""
DEFAULT = "default"
KEY_MAX, VALUE_MAX = 317, 63
"""The maximum lengths of a Kubernetes label's key and value. No policy can select longer ones."""
LABELS_MAX, SIZE_MAX = 96, 3_072
"""Limits on a container's label count and total bytes: below those of `core.policy.workloads`, and above normal use.
Images add labels with long descriptions and licences.
"""


def policy_namespace(labels: Mapping[str, str]) -> str:
    """Return the namespace of a container with these labels."""
    return next((value for name in (NAMESPACE, COMPOSE_PROJECT) if _is_name(value := labels.get(name, ""))), DEFAULT)


def policy_labels(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return the labels that a policy can select, `key=value` each, ascending. Beyond the limits, the shortest."""
    selectable = [f"{key}={value}" for key, value in labels.items() if _is_selectable(key, value)]
    selectable.sort(key=lambda text: (len(text.encode()), text))
    size, kept = 0, []
    for text in selectable[:LABELS_MAX]:
        size += len(text.encode())
        if size <= SIZE_MAX:
            kept.append(text)
    return tuple(sorted(kept))


def _is_selectable(key: str, value: str) -> bool:
    fits = 0 < len(key) <= KEY_MAX and len(value) <= VALUE_MAX
    return fits and key.isprintable() and value.isprintable() and "=" not in key and key != CHANGES_LABEL


def _is_name(text: str) -> bool:
    return 0 < len(text) <= VALUE_MAX and all(char.isascii() and (char.isalnum() or char in "-._") for char in text)

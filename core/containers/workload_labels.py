"""Derives what network policies use to select a Docker container: its namespace and its labels.

This is a namespace in the Kubernetes sense, taken from the label `weave.namespace` or else from the Compose project.
`weave attach` imports this module, so it avoids slow imports.
"""

import zlib
from collections.abc import Mapping

from core.defaults import CHANGES_LABEL, COMPOSE_PROJECT

NAMESPACE = "weave.namespace"
"""The label that sets a container's policy namespace."""
DEFAULT = "default"
KEY_MAX, VALUE_MAX = 317, 63
"""The maximum lengths of a Kubernetes label's key and value. No policy can name a longer key."""
NAMESPACE_MAX = 253
"""The longest namespace that a policy can name."""


def policy_namespace(labels: Mapping[str, str]) -> str:
    """Return the namespace of a container with these labels."""
    return next((value for name in (NAMESPACE, COMPOSE_PROJECT) if _is_name(value := labels.get(name, ""))), DEFAULT)


def policy_labels(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return all labels that a policy can select, `key=value` each, ascending. `core.policy.workloads` limits them."""
    return tuple(sorted(f"{key}={published_value(value)}" for key, value in labels.items() if _is_selectable(key)))


def published_value(value: str) -> str:
    """Return a label's value as other hosts get it. A checksum replaces a long one, such as a licence or a secret."""
    if len(value) <= VALUE_MAX and value.isprintable():
        return value
    return f"crc32:{zlib.crc32(value.encode(errors='replace')):08x}"


def _is_selectable(key: str) -> bool:
    return 0 < len(key) <= KEY_MAX and key.isprintable() and "=" not in key and key != CHANGES_LABEL


def _is_name(text: str) -> bool:
    return 0 < len(text) <= NAMESPACE_MAX and all(char.isascii() and (char.isalnum() or char in "-._") for char in text)

"""Encodes what network policies use to select a Docker container, for the requests of the proxy and `weave attach`.

The agent publishes these values to other hosts (`core/policy/workloads.py`) before it connects the container.
"""

from adapters.shared.docker.container import DockerContainer
from core.containers.workload_labels import policy_labels, policy_namespace
from core.defaults import SHORT_ID_SIZE


def workload_form(inspected: DockerContainer) -> list[tuple[str, str]]:
    """Return the form fields for `/attach`."""
    labels, name = inspected.labels, inspected.name or inspected.id[:SHORT_ID_SIZE]
    form = [("namespace", policy_namespace(labels)), ("workload", name)]
    return [*form, *(("label", text) for text in policy_labels(labels))]

"""Decides which containers may forward packets for others, as VPN servers and routers do.

While any policy exists, a container can send only from its own addresses. A forwarding container may also send from
addresses that no container has. It asks for that with a label, which counts only if its namespace has a label that
grants it. Namespaces are cluster-scoped, so those who can create pods cannot grant the exemption to themselves.

Source: Pod Security Admission places the same trust in namespace labels.
"""

from core.policy.equivalence_classes import Classes, Workload

REQUEST_LABEL, GRANT_LABEL = "weavenet/forwarding", "weavenet/allow-forwarding"


def requests_forwarding(workload: Workload) -> bool:
    """Return whether a container asks for the exemption."""
    return (REQUEST_LABEL, "true") in workload.labels


def may_forward(classes: Classes, workload: Workload) -> bool:
    """Return whether a container has the exemption."""
    if workload.namespace is None or not requests_forwarding(workload):
        return False
    return classes.labels_of(workload.namespace, workload.cluster).get(GRANT_LABEL) == "true"

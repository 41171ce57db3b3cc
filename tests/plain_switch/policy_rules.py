"""What the peers of a story's policy stand for, and the Kubernetes documents that weavenet gets for it."""

from typing import Any

from tests.plain_switch.layout import CONTAINERS, INNER, MAIN, PORTS, SERVICE_RANGE, VERSIONS, addresses_of
from tests.plain_switch.steps import Policy, Rule

NAME, CLUSTER_NAME = "twin", "twin-deny"
FORWARDING_LABEL, GRANT_LABEL = "weavenet/forwarding", "weavenet/allow-forwarding"
NO_FORWARDERS = {"matchExpressions": [{"key": FORWARDING_LABEL, "operator": "DoesNotExist"}]}
ALL_CONTAINERS = "containers"
BLOCKS = {
    ALL_CONTAINERS: {v: [address for name in CONTAINERS for address in addresses_of(name, v)] for v in VERSIONS},
    "subnet": {4: [MAIN.cidr(4)], 6: [MAIN.cidr(6), INNER.cidr(6)]},
    "services": {version: [SERVICE_RANGE[version]] for version in VERSIONS},
    "groups": {4: ["224.0.0.0/4"], 6: ["ff00::/8"]},
    "anywhere": {4: ["0.0.0.0/0"], 6: ["::/0"]},
}
"""The peers that are no single end, with their addresses by IP version."""


def blocks_of(peer: str, version: int) -> list[str]:
    """Return the addresses or CIDRs of a peer."""
    return BLOCKS[peer][version] if peer in BLOCKS else addresses_of(peer, version)


def documents(policy: Policy | None) -> dict[str, dict[str, Any]]:
    """Return the documents, by name."""
    if policy is None:
        return {}
    selector = NO_FORWARDERS if policy.has_forwarders else {}
    spec: dict[str, Any] = {"podSelector": selector, "policyTypes": []}
    for direction, side, rules in (("ingress", "from", policy.ingress), ("egress", "to", policy.egress)):
        if rules is not None:
            spec["policyTypes"].append(direction.title())
            spec[direction] = [_rule(side, rule) for rule in rules]
    result = {NAME: _document("networking.k8s.io/v1", "NetworkPolicy", NAME, spec)}
    if policy.denied:
        deny = {"action": "Deny", "to": [{"networks": [cidr for peer in policy.denied for cidr in _cidrs(peer)]}]}
        subject = {"pods": {"namespaceSelector": {}, "podSelector": selector}} if selector else {"namespaces": {}}
        spec = {"tier": "Admin", "priority": 10, "subject": subject, "egress": [deny]}
        result[CLUSTER_NAME] = _document(
            "policy.networking.k8s.io/v1alpha2", "ClusterNetworkPolicy", CLUSTER_NAME, spec
        )
    return result


def namespace(policy: Policy) -> dict[str, Any]:
    """Return the document that lets containers forward packets, or not."""
    labels = {GRANT_LABEL: "true" if policy.has_forwarders else "false"}
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "labels": labels}}


def _document(api_version: str, kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def _rule(side: str, rule: Rule) -> dict[str, Any]:
    peers: list[dict[str, Any]] = []
    for peer in rule.peers:
        peers += [{"podSelector": {}}] if peer == ALL_CONTAINERS else [{"ipBlock": {"cidr": c}} for c in _cidrs(peer)]
    if not rule.protocol:
        return {side: peers}
    port: dict[str, Any] = {"protocol": rule.protocol.upper()}
    if rule.port:
        port |= {"port": PORTS[rule.port][0], "endPort": PORTS[rule.port][-1]}
    return {side: peers, "ports": [port]}


def _cidrs(peer: str) -> list[str]:
    return [
        block if "/" in block else f"{block}/{32 if version == 4 else 128}"
        for version in VERSIONS
        for block in blocks_of(peer, version)
    ]

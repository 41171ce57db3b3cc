"""Generates files of policies. All files use the same names, so that applying one replaces the previous one."""

from itertools import product
from random import Random
from typing import Any

from tests.docker.versions.docker_pair import ADDRESSES
from tests.docker.versions.policy_lab import (
    API,
    OTHER_PORT,
    PORT,
    network_policy,
)
from tests.docker.versions.why.attached import PROJECT, PUBLISHED
from tests.docker.versions.why.neighbours import BLOG, NESTED_SUBNET
from tests.docker.versions.why.placements import FIXED_ADDRESS, FIXED_SUBNET

BLOCKS = (
    *(f"{API}/32", "198.19.0.0/24", "198.18.9.0/30", f"{ADDRESSES[0]}/32", "198.18.10.0/24", "172.16.0.0/12"),
    *("127.0.0.1/32", "10.32.0.0/12", "224.0.0.0/4", "0.0.0.0/0", "::/0", "fd00:10:32::/64"),
    *(FIXED_SUBNET, f"{FIXED_ADDRESS}/32", NESTED_SUBNET),
)
PEER_KEYS = {"ingress": "from", "egress": "to"}
NOBODY = {"app": "nobody"}
Policy = dict[str, Any]


def closed_project() -> list[Policy]:
    """Return policies that deny everything to the whole project, and close the second one to its proxy."""
    policies = [
        _in_project(network_policy(f"{app}-{direction}", {}, **{direction: []}))
        for app, direction in product("ab", PEER_KEYS)
    ]
    policies.append(_in_project(network_policy(BLOG, {}, ingress=[{"from": [{"podSelector": {}}]}]), BLOG))
    return [*policies, _cluster_policy(NOBODY, BLOCKS[0])]


def random_policies(seed: int) -> list[Policy]:
    rng, policies = Random(seed), []
    for app, direction in product("ab", PEER_KEYS):
        labels = {"app": app} if rng.random() < 0.65 else NOBODY
        spec = {direction: _random_rules(rng, PEER_KEYS[direction])}
        policy = network_policy(f"{app}-{direction}", labels, **spec)
        policies.append(_in_project(policy))
    direction = rng.choice(list(PEER_KEYS))
    spec = {direction: _random_rules(rng, PEER_KEYS[direction])}
    policies.append(_in_project(network_policy(BLOG, rng.choice(({}, {"app": "a"}, NOBODY)), **spec), BLOG))
    namespace_labels = {} if rng.random() < 0.3 else NOBODY
    return [*policies, _cluster_policy(namespace_labels, rng.choice(BLOCKS))]


def _random_rules(rng: Random, key: str) -> list[dict[str, Any]]:
    peers = [{"podSelector": {"matchLabels": {"app": app}}} for app in "aabb"]
    peers += [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "edge"}}}]
    peers += [{"ipBlock": {"cidr": block}} for block in BLOCKS]
    ports = ([], [], [{"port": PORT}], [{"port": OTHER_PORT, "protocol": "UDP"}], [{"port": PUBLISHED}])
    return [{key: rng.sample(peers, 2), "ports": rng.choice(ports)} for _ in range(rng.randint(0, 3))]


def _in_project(policy: Policy, project: str = PROJECT) -> Policy:
    return {**policy, "metadata": {**policy["metadata"], "namespace": project}}


def _cluster_policy(namespace_labels: dict[str, str], denied: str) -> Policy:
    subject = {"namespaces": {"matchLabels": namespace_labels}}
    deny = {"action": "Deny", "to": [{"networks": [denied]}]}
    return {
        "apiVersion": "policy.networking.k8s.io/v1alpha2",
        "kind": "ClusterNetworkPolicy",
        "metadata": {"name": "admin"},
        "spec": {"tier": "Admin", "priority": 1, "subject": subject, "egress": [deny]},
    }

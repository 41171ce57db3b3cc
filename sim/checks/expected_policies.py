"""Decides which network policies and labels a host must enforce, for the invariants I17, I28, I30 and I38.

They follow from the users' commands that have reached the host, and from what the API server has sent to it. The
product has a say only where the world decides nothing:

- Of concurrent writes, any may win. I29 checks that all hosts choose the same.
- The model does not follow what an earlier release writes, or the copies of a cluster's policies on hosts that the API
  server has not answered. I16 checks those copies.
- A label may or may not apply until its change is acknowledged.

Parsing and `evaluate` are also the product's, because a second implementation would repeat our reading of the
specification. The unit tests of `core/policy` cover them, and the kernel's maps come from a separate compiler.
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import lru_cache

from core.facts.keys import POLICY_PREFIX, node_key, policy_key
from core.facts.record_register import KUBERNETES
from core.facts.types import NodeRecord
from core.policy.equivalence_classes import Workload
from core.policy.model import (
    CLUSTER_LABEL,
    NAMESPACE_LABEL,
    Block,
    Peer,
    Policy,
    Rule,
    evaluate,
    names_port,
    order,
    policy_within,
)
from core.policy.parse_network_policy import (
    API_VERSIONS,
    CLUSTER_POLICY,
    DEFAULT_NAMESPACE,
    NETWORK_POLICY,
    fail_closed_policy_of,
)
from core.policy.workloads import workload_of
from core.replica import Replica
from core.types import Address, PeerName, Subnet, is_v4
from sim.expected.writes import REMOVAL, ExpectedWrites, value_of
from sim.simulation import Simulation
from sim.world.host import Host

PARSED_MAX = 256
"""The size of the cache of parsed policies. Seeds use a few dozen."""


@dataclass(frozen=True, slots=True)
class HostPolicies:
    """What one host must enforce."""

    policies: list[Policy]
    """In the order of evaluation."""
    namespaces: dict[str, dict[str, str]]
    """The labels of namespaces, by key."""

    def selecting(self, workload: Workload, *, is_into: bool) -> list[Policy]:
        """Return the policies that select a container in one direction."""
        covering = (policy for policy in self.policies if policy.rules(is_into=is_into) is not None)
        return [policy for policy in covering if self._matches(policy.subject, Address(0), workload)]

    def allows(
        self, selecting: list[Policy], peer: tuple[Address, Workload], service: tuple[int, int], *, is_into: bool
    ) -> bool:
        """Return whether a container's policies allow traffic with a peer, to a protocol and port."""

        def matches(rule: Rule) -> bool:
            if rule.ports and not any(names_port(entry, *service, ()) for entry in rule.ports):
                return False
            return rule.peers is None or any(self._matches(selector, *peer) for selector in rule.peers)

        return not selecting or evaluate(selecting, is_into=is_into, matches=matches).is_allowed

    def _matches(self, selector: Peer, address: Address, workload: Workload) -> bool:
        if isinstance(selector, Block):
            return selector.has(Subnet(address, 32 if is_v4(address) else 128))
        if workload.namespace is None:
            return False
        applied = self.namespaces.get(policy_key(workload.namespace, ""), {})
        namespace = {**applied, NAMESPACE_LABEL: workload.namespace, CLUSTER_LABEL: workload.cluster}
        return selector.selects(namespace, dict(workload.labels))


def expected_policies(simulation: Simulation, host: Host, replica: Replica) -> HostPolicies:
    """Return what a running host must enforce now."""
    writes = simulation.expected.writes
    policies, namespaces = [], {}
    for key, cluster, value in (*_from_users(writes, host, replica), *_from_other_writers(writes, host, replica)):
        if value == REMOVAL:
            continue
        if key.endswith("/"):
            namespaces[key] = json.loads(value)
        else:
            policies.append(_parsed(key, cluster, value))
    return HostPolicies(sorted(policies, key=order), namespaces)


def expected_workload(simulation: Simulation, host: Host, replica: Replica, container: str) -> Workload:
    """Return the namespace, labels and cluster of one of a host's containers."""
    published = published_workload(replica, host.config.peer, container)
    label = simulation.expected.pods.label_of(host.index, container)
    # Labels are lost with the last copy of a journal.
    if not label or "amnesia" in simulation.scenario.allow:
        return published
    return replace(published, labels=(label.partition("=")[::2],))


def published_workload(replica: Replica, peer: PeerName, container: str) -> Workload:
    """Return what a host has received about a container. I21 compares that with Docker, and I16 with Kubernetes."""
    record = workload_of(replica.facts, peer, container)
    labels = tuple(text.partition("=")[::2] for text in record.labels) if record else ()
    return Workload(record.namespace if record else DEFAULT_NAMESPACE, labels, cluster=_cluster_of(replica, peer))


def _from_users(writes: ExpectedWrites, host: Host, replica: Replica) -> Iterator[tuple[str, str, str]]:
    """Yield the key, cluster and value of what `weave policy` has written."""
    for key, values in writes.at_host[host.index].possible.items():
        if not key.startswith(POLICY_PREFIX) or key in writes.outside_model:
            continue
        known = replica.policy.registry.known.get((key, "")) if len(values) > 1 else None
        chosen = REMOVAL if known is None else value_of(known.record)
        yield key, "", chosen if chosen in values else values[-1]


def _from_other_writers(writes: ExpectedWrites, host: Host, replica: Replica) -> Iterator[tuple[str, str, str]]:
    """Yield the same for Kubernetes and earlier releases."""
    listed, own_cluster = writes.at_host[host.index].listed, _cluster_of(replica, host.config.peer)
    for key, value in (listed or {}).items():
        yield key, own_cluster, value
    for (key, cluster), known in replica.policy.registry.known.items():
        is_decided = listed is not None and cluster == own_cluster and known.record.author == KUBERNETES
        if key in writes.outside_model and not is_decided:
            yield key, cluster, value_of(known.record)


def _cluster_of(replica: Replica, peer: PeerName) -> str:
    node = replica.facts.get(peer, node_key(), NodeRecord)
    return node.cluster if node else ""


@lru_cache(PARSED_MAX)
def _parsed(key: str, cluster: str, value: str) -> Policy:
    namespace, _, name = key.removeprefix(POLICY_PREFIX).partition("/")
    kind = NETWORK_POLICY if namespace else CLUSTER_POLICY
    metadata = {"name": name, "namespace": namespace} if namespace else {"name": name}
    document = {"kind": kind, "apiVersion": API_VERSIONS[kind], "metadata": metadata, "spec": json.loads(value)}
    return policy_within(fail_closed_policy_of(document), cluster)

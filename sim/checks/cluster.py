"""Checks the simulator's invariants for Kubernetes nodes, I15 and I16.

I15 The addresses of an existing node are never taken over by another host, unless an operator requests it.
I16 After faults end, every host knows the labels of all pods and the network policies of every cluster, and no host
    still advertises the labels of a pod that has exited.
"""

import json
from collections.abc import Iterator

from core.facts.index import FactIndex
from core.facts.keys import node_key, read_retired_key, read_workload_key
from core.facts.types import NodeRecord, RetiredRecord, WorkloadRecord, parse
from core.replica import Replica
from core.types import PeerName
from crdt.fact import Origin
from crdt.store import Store
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import netns_of


class ClusterChecks:
    """Checks the removals, labels and policies of Kubernetes nodes."""

    def __init__(self, simulation: Simulation, store: Store, facts: FactIndex) -> None:
        """`store` and `facts` are those of the global observer."""
        self._simulation = simulation
        self._store = store
        self._facts = facts
        self._seen: dict[tuple[PeerName, str], RetiredRecord] = {}

    def snapshot(self) -> None:
        """Check I15. Raises: Violation."""
        server = self._simulation.api_server
        if server is None:
            return
        for taker, key, record in self._facts.all(RetiredRecord):
            if self._seen.get((taker, key)) == record:
                continue
            self._seen[taker, key] = record
            peer = read_retired_key(key)
            if peer in self._simulation.called_dead:
                continue
            stream = self._store.stream(Origin(peer, record.incarnation))
            fact = None if stream is None else stream.get(node_key())
            if fact is None or fact.body is None or fact.seq > record.seq:
                # The host has become a different node since its removal.
                continue
            node = parse(fact.kind, fact.body)
            if isinstance(node, NodeRecord) and not server.was_deleted(node.uid):
                raise Violation(f"I15: {taker} took over the addresses of {peer}, whose node {node.uid} exists")

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Describe the pods and policies that hosts do not know yet."""
        server = self._simulation.api_server
        if server is None:
            return
        for cluster, policies in server.policies.items():
            for host, replica in replicas:
                known = replica.policy.registry.known.values()
                documents = [json.loads(entry.record.document) for entry in known if entry.record.cluster == cluster]
                if {document["metadata"]["name"]: document["spec"] for document in documents} != {
                    name: json.loads(document)["spec"] for name, document in policies.items()
                }:
                    yield f"{host.name} does not know the policies of {cluster}"
        for host, own in replicas:
            labels = self._simulation.expected.pods.sure(host.index)
            for key, _ in own.facts.of(host.config.peer, WorkloadRecord):
                if netns_of(read_workload_key(key)) not in host.netns:
                    yield f"{host.name} still publishes {read_workload_key(key)}, which has exited"
            for other, replica in replicas:
                known_labels = {
                    read_workload_key(key): record.labels
                    for key, record in replica.facts.of(host.config.peer, WorkloadRecord)
                }
                wrong = [container for container, label in labels.items() if known_labels.get(container) != (label,)]
                if wrong:
                    yield f"{other.name} does not know the labels of {', '.join(wrong)} on {host.name}"

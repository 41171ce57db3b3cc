"""Simulates the Kubernetes API server for agents that run on Kubernetes nodes.

A running machine registers itself as a node, as kubelet does. Like the real agent, a simulated one lists the nodes when
it starts or its replica requests that, and otherwise reports only changes of nodes and network policies. Agents also
use the server to agree on how the IP range is initially divided among hosts: the first proposal to arrive wins. One
object serves all simulated clusters, so an outage or a slowdown affects them all.
"""

import random
from dataclasses import replace

from core.events import ClusterNode, NodesListed, PoliciesListed
from core.replica import Replica
from sim.world.host import Host
from sim.world.names import address_of
from sim.world.world import World

STEP_US = 1_000_000
"""Interval at which due registrations and requests are processed."""
REGISTER_US = (0, 5_000_000)
"""Delay from a machine's start until its node is registered."""
LIST_INTERVAL_US = (3_000_000, 15_000_000)
"""Interval at which an agent notices changed nodes, or that its replica wants a new list."""
ANSWER_US = (2_000, 50_000)
CLUSTER = "cluster"
NO_CLUSTER = "none"


class ApiServer:
    """The nodes and policies of all clusters in a world."""

    def __init__(self, world: World, clusters: tuple[str, ...]) -> None:
        """`clusters` names each host's cluster: empty for the default one, or `NO_CLUSTER`."""
        self._world = world
        self.clusters = tuple(cluster or CLUSTER for cluster in clusters)
        """Indexed by host."""
        self.policies: dict[str, dict[str, str]] = {}
        """Policy documents by name, for each cluster that has ever had a policy."""
        self._revisions: dict[str, int] = {}
        """The number of policy changes in each cluster."""
        self._policies_sent: dict[int, tuple[int, int]] = {}
        """Per host, the `Host.life` of the agent that last received the policies, and their revision."""
        self.divisions: dict[str, tuple[str, ...]] = {}
        """Per cluster, the peers among which the range is divided. The first proposal wins."""
        self._entropy = random.Random(f"{world.seed}/api-server")
        self._history: list[tuple[ClusterNode, ...]] = [()]
        """All versions of the node list, indexed by resource version."""
        self._due_us: dict[tuple[str, int], int] = {}
        """When each machine next registers, and when its agent next checks the nodes."""
        self._nodes_sent: dict[int, tuple[int, NodesListed]] = {}
        """Per host, the `Host.life` of the agent that last reported the nodes, and its report."""
        self.is_away = False
        self.slow_us = 0
        """The maximum added latency of a response."""
        self.behind: dict[int, int] = {}
        """Per host, the number of changes that its responses lack."""
        world.schedule(0, self._step)

    @property
    def nodes(self) -> tuple[ClusterNode, ...]:
        """Return the current nodes, oldest first."""
        return self._history[-1]

    def node(self, host: int) -> ClusterNode | None:
        """Return the node of a machine."""
        return next((node for node in self.nodes if node.name == name_of(host)), None)

    def was_deleted(self, uid: str) -> bool:
        """Return whether a node existed and has been deleted."""
        return all(node.uid != uid for node in self.nodes) and any(
            node.uid == uid for nodes in self._history for node in nodes
        )

    def changes_since(self, host: int) -> int:
        """Return how many changes a response must lack to predate a machine's node."""
        current = self.node(host)
        return sum(current in nodes for nodes in self._history) if current is not None else 0

    def delete(self, host: int) -> bool:
        """Delete the node of a machine, and return whether that succeeded."""
        current = self.node(host)
        if current is None or self.is_away:
            return False
        self._history.append(tuple(node for node in self.nodes if node is not current))
        self._due_us.pop(("register", host), None)
        return True

    def set_policy(self, host: int, name: str, document: str) -> bool:
        """Create or update a policy in a host's cluster, or delete it if `document` is empty. Return success."""
        cluster = self.clusters[host]
        if self.is_away or cluster == NO_CLUSTER or (not document and name not in self.policies.get(cluster, {})):
            return False
        policies = self.policies.setdefault(cluster, {})
        policies[name] = document
        if not document:
            del policies[name]
        self._revisions[cluster] = self._revisions.get(cluster, 0) + 1
        return True

    def _step(self) -> None:
        for host in self._world.hosts if not self.is_away else ():
            if self.clusters[host.index] == NO_CLUSTER:
                continue
            if host.replica is None:
                self._due_us.pop(("register", host.index), None)
                self._due_us.pop(("ask", host.index), None)
                continue
            if self.node(host.index) is None and self._is_due("register", host, REGISTER_US):
                version, index = len(self._history), host.index
                node = ClusterNode(name_of(index), f"{name_of(index)}-{version}", (address_of(index),))
                self._history.append((*self.nodes, node))
                # An agent watches the nodes, so it sees its own node at once.
                self._due_us["ask", index] = self._world.now_us
            if self._is_due("ask", host, LIST_INTERVAL_US):
                self._list_nodes(host)
            self._send_policies(host)
            self._receive_division(host)
        self._world.schedule(STEP_US, self._step)

    def _is_due(self, what: str, host: Host, span_us: tuple[int, int]) -> bool:
        """Return whether a periodic activity is due, and if so schedule its next occurrence."""
        now_us, key = self._world.now_us, (what, host.index)
        due_us = self._due_us.get(key)
        if due_us is None or due_us <= now_us:
            # An agent lists the nodes as soon as it starts, whereas registration takes some time.
            self._due_us[key] = now_us + self._entropy.randint(*span_us)
        return due_us <= now_us if due_us is not None else what == "ask"

    def _list_nodes(self, host: Host) -> None:
        version = max(0, len(self._history) - 1 - self.behind.get(host.index, 0))
        cluster = self.clusters[host.index]
        # A node's name ends with the index of its machine.
        nodes = tuple(node for node in self._history[version] if self.clusters[int(node.name[5:])] == cluster)
        division = self.divisions.get(cluster, ())
        event = NodesListed(cluster, name_of(host.index), version, nodes, is_fresh=True, divided_among=division)
        delay_us = self._entropy.randint(*ANSWER_US) + (self._entropy.randint(0, self.slow_us) if self.slow_us else 0)
        if report := self._report_of(host, event):
            self._nodes_sent[host.index] = host.life, report
            self._world.later(host, delay_us, report)

    def _report_of(self, host: Host, current: NodesListed) -> NodesListed | None:
        """Return what the real agent would report now: a new list, a change from its watch, or nothing."""
        life, sent = self._nodes_sent.get(host.index, (None, current))
        wants_list = isinstance(host.replica, Replica) and host.replica.cluster_nodes.wants_list
        # A watch never goes back, so a stale response can only be a new list.
        if life != host.life or wants_list or current.version < sent.version:
            return current
        if (current.nodes, current.divided_among) != (sent.nodes, sent.divided_among):
            return replace(current, is_fresh=False)
        return None

    def _send_policies(self, host: Host) -> None:
        """Send all policies to an agent that does not have the current revision."""
        cluster = self.clusters[host.index]
        current, sent = (host.life, self._revisions.get(cluster, 0)), self._policies_sent.get(host.index)
        if cluster in self.policies and current != sent:
            self._policies_sent[host.index] = current
            documents = tuple(self.policies[cluster].values())
            # Changes arrive in order, as in a watch.
            self._world.later(host, self._entropy.randint(*ANSWER_US), PoliciesListed(documents, is_full_sync=True))

    def _receive_division(self, host: Host) -> None:
        """Store an agent's proposal for the division of the range, unless another arrived first."""
        cluster, replica = self.clusters[host.index], host.replica
        names = replica.cluster_nodes.division() if isinstance(replica, Replica) else ()
        if not names or cluster in self.divisions:
            return

        def arrive() -> None:
            if not self.is_away:
                self.divisions.setdefault(cluster, names)
                self._list_nodes(host)

        self._world.schedule(self._entropy.randint(*ANSWER_US) + self.slow_us, arrive)


def name_of(host: int) -> str:
    """Return the name of a machine's node, which stays the same when the node is recreated."""
    return f"node-{host}"

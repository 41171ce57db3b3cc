"""Connects the agent on a Kubernetes node to the cluster's API server.

- It reports all nodes (`NodesListed`), so that the agent connects to them (`core/membership/kubernetes_nodes.py`).
- It watches this node's pods, publishes their labels and named ports, and looks up new pods for the CNI plugin.
- It watches all policies and namespaces (`adapters/agent/kubernetes/policy_watcher.py`).
- It stores the initial division of the address range in the API server (`adapters/agent/kubernetes/range_division.py`).
- It sets the node's `NetworkUnavailable` condition to `False`.

While the API server is unavailable, the last known state stays in effect. A pod can still restart during that time if
the agent knows the pod's metadata. The agent has two sources for it: an in-memory cache of the pods that the API server
has reported, and the journal (the agent's database), which holds the pods that have a container.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from adapters.agent.kubernetes.api_client import ApiClient, ApiError, Json, metadata_of, pause
from adapters.agent.kubernetes.api_credentials import ApiAccess, load_api_access
from adapters.agent.kubernetes.api_objects import (
    CONFIG_HASH,
    MARK_REASON,
    NETWORK,
    Node,
    has_host_port,
    is_same,
    is_static,
    node_of,
    pod_of,
    without_uid_conflicts,
)
from adapters.agent.kubernetes.policy_watcher import ClusterPolicyHints, PolicyWatch
from adapters.agent.kubernetes.range_division import RangeDivision
from adapters.agent.kubernetes.watcher import Watcher
from adapters.agent.part import AgentPart
from adapters.shared.jobs import keep_running
from adapters.shared.options.kubernetes import KubernetesOptions
from core.effects import Ok, Refusal
from core.events import Command, Event, NodesListed, SetWorkload
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet
from core.policy.workloads import workloads_of
from core.replica import Replica
from core.types import PeerName

WORKLOAD_TIMEOUT_S = 2.0
"""The timeout for looking up an unknown pod. The runtime retries if the lookup fails."""
RELIST_CHECK_S = 5.0
"""The interval between checks whether the replica needs a new node list."""
RETRY_S = 2.5
"""The minimum delay before retrying the request for the cluster's identity, or the update of the node's status."""
NODES, PODS, NAMESPACES = "/api/v1/nodes", "/api/v1/pods", "/api/v1/namespaces"
FIRST_NAMESPACE = "kube-system"
"""Every cluster has this namespace for its whole lifetime, so its UID identifies the cluster."""

SubmitCommand = Callable[[Command], Awaitable[Ok | Refusal]]
"""Executes a command on the replica, and returns the response."""


class UnknownPod(Exception):
    """A pod is unknown, so it must not be attached yet; the message says why."""


@dataclass(frozen=True, slots=True)
class AgentInterface:
    """The functions that the rest of the agent provides."""

    submit: SubmitCommand
    report: Callable[[Event], None]
    wants_nodes: Callable[[], bool]
    """Whether the replica needs a new node list."""
    workloads: Callable[[], Iterable[SetWorkload]]
    """The published metadata of this host's containers."""
    universe: str = ""
    """The cluster's address range; empty if its division is not stored in the API server."""
    division: Callable[[], tuple[str, ...]] = tuple
    """The peers among which the range is divided; see `ClusterNodes.division`."""
    policy_copy: Callable[[str, str], str] = lambda _key, _cluster: ""
    """Returns a policy's JSON from the facts; empty if there is no copy."""
    cluster_policies: Callable[[], ClusterPolicyHints] = ClusterPolicyHints


def node_agent(
    options: KubernetesOptions, replica: Replica, submit: SubmitCommand, report: Callable[[Event], None], log: WriteLog
) -> NodeAgent:
    """Return the part of an agent that talks to the API server. Raises: AccessError."""

    def workloads() -> Iterable[SetWorkload]:
        own_workloads = workloads_of(replica.facts, PeerName(replica.facts.me.peer))
        return (SetWorkload("", pod.namespace, pod.name, pod.uid, pod.labels, pod.ports) for pod in own_workloads)

    def policy_copy(key: str, cluster: str) -> str:
        record = replica.policy.registry.newest(key, cluster)
        return "" if record is None else record.document

    def cluster_policies() -> ClusterPolicyHints:
        return ClusterPolicyHints(replica.policy.is_writer(), replica.policy.registry.cluster_policy_copies())

    bootstrap, nodes = replica.allocator.bootstrap, replica.cluster_nodes
    universe = str(bootstrap.universe) if bootstrap is not None and bootstrap.is_kept_by_api_server else ""
    side = AgentInterface(
        submit, report, lambda: nodes.wants_list, workloads, universe, nodes.division, policy_copy, cluster_policies
    )
    return NodeAgent(load_api_access(options, os.environ), options, side, log)


async def read_cluster_identity(client: ApiClient) -> str:
    """Return the identity of the cluster. Raises: ApiError."""
    items, _ = await client.items(NAMESPACES, f"metadata.name={FIRST_NAMESPACE}")
    for item in items:
        if isinstance(uid := metadata_of(item).get("uid"), str) and uid:
            return uid
    raise ApiError(f"it has no namespace {FIRST_NAMESPACE}")


class NodeAgent(AgentPart):
    """Connects one agent with the API server of its cluster."""

    def __init__(self, access: ApiAccess, options: KubernetesOptions, agent: AgentInterface, log: WriteLog) -> None:
        """`log` logs a message, given its level and text."""
        self.access = access
        self.with_host_port: OrderedSet[str] = OrderedSet()
        """The local pods that request a `hostPort`, as `namespace/name`."""
        self._client = ApiClient(access)
        self._node = node = options.node
        self._agent = agent
        self._log = log
        self._cluster = ""
        self._is_identified = asyncio.Event()
        self._nodes: dict[str, Node] = {}
        self._last_report: tuple[object, ...] = ()
        self._version = 0
        """The resource version of the node list."""
        self._divided_among: tuple[str, ...] = ()
        self._division = RangeDivision(self._client, agent.universe, agent.division, self._divided, log)
        self._pods: dict[str, SetWorkload] = {}
        self._unpublished: dict[str, SetWorkload] = {}
        self._before = {workload.uid: workload for workload in agent.workloads()}
        """The pods in the journal at startup. The journal drops a pod's old container before its new one exists."""
        self._has_changes = asyncio.Event()
        self._is_unmarked = asyncio.Event()
        self._errors: dict[str, str] = {}
        self._node_watcher = Watcher(
            self._client,
            NODES,
            "",
            listed=self._nodes_listed,
            changed=self._node_changed,
            on_error=lambda why: self._set_error("nodes", why),
        )
        self._policies = PolicyWatch(
            self._client,
            agent.report,
            self._set_error,
            lambda key: agent.policy_copy(key, self._cluster),
            node_count=lambda: len(self._nodes),
            hints=agent.cluster_policies,
        )
        self._pod_watcher = Watcher(
            self._client,
            PODS,
            f"spec.nodeName={node}",
            listed=self._pods_listed,
            changed=self._pod_changed,
            on_error=lambda why: self._set_error("pods", why),
        )

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield why requests to the API server are failing."""
        if self._errors:
            yield self._unreachable_alarm()
            return
        if self._division.problem:
            yield alarm(Problem.KUBERNETES_API, self._division.problem)
        yield from self._policies.problems()

    def _unreachable_alarm(self) -> ReportedProblem:
        message = f"the API server at {self._client.url} is unreachable: {next(iter(self._errors.values()))}."
        return alarm(Problem.KUBERNETES_API, message, "Pod networking keeps working without it")

    async def run(self) -> None:
        """Run until cancelled. A job that fails does not affect the others."""
        jobs = {
            "watching the nodes": self._follow_nodes,
            "watching the pods": self._pod_watcher.run,
            "watching the policies": self._policies.run,
            "publishing the pods": self._publish_pods,
            "setting the node's condition": self._mark_available,
            "listing the nodes": self._renew_list,
            "dividing the range": self._division.run,
        }
        try:
            async with asyncio.TaskGroup() as group:
                for name, job in jobs.items():
                    group.create_task(keep_running(name, job))
        finally:
            await self._client.close()

    async def cluster_identity(self) -> str:
        """Wait until the API server has reported the identity of the cluster, and return it."""
        await self._is_identified.wait()
        return self._cluster

    async def workload(self, namespace: str, name: str, uid: str) -> SetWorkload:
        """Return the command that publishes a pod's metadata; its `container` is empty.

        `uid` is the pod UID from the container runtime; empty if it passes none. Raises: UnknownPod.
        """
        known = self._known(namespace, name, uid)
        if known is not None:
            return known
        try:
            async with asyncio.timeout(WORKLOAD_TIMEOUT_S):
                items, _ = await self._client.items(f"{NAMESPACES}/{namespace}/pods", f"metadata.name={name}")
            why = "the API server does not know it"
        except TimeoutError:
            items, why = [], f"the API server has not answered within {WORKLOAD_TIMEOUT_S:g} s"
        except ApiError as error:
            items, why = [], f"the API server is of no help: {error}"
        known = self._known(namespace, name, uid)
        if known is not None:
            # The watch delivered the pod first, and its data may be newer than the response.
            return known
        for item in items:
            pod = pod_of(item)
            if pod is None or pod.name != name:
                continue
            # The runtime's UID is authoritative. Without it, this pod's annotations could claim another pod's UID.
            if uid == pod.uid or (not uid and self._owner_of(pod) is None):
                return pod
            if is_static(item):
                why = f"its annotation {CONFIG_HASH} has the identity of another one, {pod.uid}"
        published = self._published().get(uid)
        if uid and published is not None and (published.namespace, published.name) == (namespace, name):
            return replace(published, container="")
        raise UnknownPod(f"pod {namespace}/{name} ({uid or 'of unknown identity'}) is not known here: {why}")

    # Nodes.

    async def _follow_nodes(self) -> None:
        while not self._cluster:
            try:
                self._cluster = await read_cluster_identity(self._client)
            except ApiError as error:
                self._set_error("nodes", str(error))
                await pause(RETRY_S)
        self._set_error("nodes", "")
        self._is_identified.set()
        await self._node_watcher.run()

    def _nodes_listed(self, items: Sequence[Json], version: int) -> None:
        self._nodes = {node.about.uid: node for node in filter(None, map(node_of, items))}
        self._last_report, self._version = (), version
        self._division.recheck()
        self._report_nodes(is_fresh=True)

    def _node_changed(self, kind: str, item: Json, version: int) -> None:
        node = node_of(item)
        if node is None:
            return
        self._nodes.pop(node.about.uid, None)
        if kind != "DELETED":
            self._nodes[node.about.uid] = node
        self._version = version
        self._report_nodes(is_fresh=False)

    def _report_nodes(self, *, is_fresh: bool) -> None:
        """Report the nodes if they differ from those reported last: most changes are heartbeats."""
        there = sorted((node for node in self._nodes.values() if node.has_agent), key=_age)
        nodes = tuple(node.about for node in there)
        node_report = (nodes, self._divided_among)
        if node_report != self._last_report:
            self._last_report = node_report
            among = self._divided_among
            self._agent.report(NodesListed(self._cluster, self._node, self._version, nodes, is_fresh, among))
        if any(node.about.name == self._node and not node.is_marked for node in there):
            self._is_unmarked.set()

    async def _renew_list(self) -> None:
        """List all nodes again when the replica requests it."""
        while True:
            await asyncio.sleep(RELIST_CHECK_S)
            if self._agent.wants_nodes():
                self._node_watcher.relist()

    def _divided(self, names: tuple[str, ...]) -> None:
        self._divided_among = names
        self._report_nodes(is_fresh=False)

    async def _mark_available(self) -> None:
        """Set this node's `NetworkUnavailable` condition to `False` whenever it is not."""
        while True:
            await self._is_unmarked.wait()
            self._is_unmarked.clear()
            now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            condition = {
                "type": NETWORK,
                "status": "False",
                "reason": MARK_REASON,
                "message": "weavenet runs on this node",
                "lastHeartbeatTime": now,
                "lastTransitionTime": now,
            }
            try:
                await self._client.patch(f"{NODES}/{self._node}/status", {"status": {"conditions": [condition]}})
            except ApiError as error:
                self._log(
                    LogLevel.WARNING,
                    f"cannot mark the network as available in the status of node {self._node}: {error}",
                )
                self._is_unmarked.set()
                await pause(RETRY_S)

    # Pods.

    def _pods_listed(self, items: Sequence[Json], _version: int) -> None:
        self._pods = {pod.uid: pod for pod in without_uid_conflicts(items, self._published())}
        self.with_host_port = OrderedSet(_title(item) for item in items if has_host_port(item))
        for pod in self._pods.values():
            self._publish(pod)

    def _pod_changed(self, kind: str, item: Json, _version: int) -> None:
        self.with_host_port.discard(_title(item))
        if kind != "DELETED" and has_host_port(item):
            self.with_host_port.add(_title(item))
        pod = pod_of(item)
        if pod is None or self._owner_of(pod) is not None:
            return
        before = self._pods.pop(pod.uid, None)
        if kind == "DELETED":
            self._unpublished.pop(pod.uid, None)
            return
        self._pods[pod.uid] = pod
        if before != pod:
            self._publish(pod)

    def _known(self, namespace: str, name: str, uid: str) -> SetWorkload | None:
        for pod in self._pods.values():
            if (pod.namespace, pod.name) == (namespace, name) and uid in ("", pod.uid):
                return pod
        return None

    def _published(self) -> dict[str, SetWorkload]:
        """Return the pods that are published, or were at startup, by UID."""
        return {**self._before, **{workload.uid: workload for workload in self._agent.workloads()}}

    def _owner_of(self, pod: SetWorkload) -> SetWorkload | None:
        """Return the other pod that owns this pod's UID; None if there is no conflict."""
        owner = self._published().get(pod.uid) or self._pods.get(pod.uid)
        return None if owner is None or is_same(pod, owner) else owner

    def _publish(self, pod: SetWorkload) -> None:
        self._unpublished[pod.uid] = pod
        self._has_changes.set()

    async def _publish_pods(self) -> None:
        """Publish the changed pods, one at a time."""
        while True:
            await self._has_changes.wait()
            self._has_changes.clear()
            while self._unpublished:
                workload = self._unpublished.pop(next(iter(self._unpublished)))
                reply = await self._agent.submit(workload)
                if isinstance(reply, Refusal):
                    self._log(LogLevel.WARNING, f"labels and ports of a pod are not published: {reply.why}")

    # Helpers.

    def _set_error(self, what: str, why: str) -> None:
        was_unreachable = bool(self._errors)
        if why:
            self._errors[what] = why
        else:
            self._errors.pop(what, None)
        if self._errors and not was_unreachable:
            self._log(LogLevel.WARNING, self._unreachable_alarm().text)
        elif was_unreachable and not self._errors:
            self._log(LogLevel.INFO, "the API server answers again")


def _title(item: Json) -> str:
    about = metadata_of(item)
    return f"{about.get('namespace')}/{about.get('name')}"


def _age(node: Node) -> tuple[str, str]:
    """Return the sort key of a node: oldest first."""
    return node.created, node.about.uid

"""Watches the pods on other nodes during a migration from Weave Net, so that network policies can select them.

Normally, each node's agent publishes the labels of its own pods, but an unmigrated node has no agent. Until the
migration is finished, every agent therefore watches all pods in the API server, as Weave Net's policy controller
(weave-npc) did. The results are not replicated to other nodes. If another agent publishes a container with the same
address as one of these pods, that container takes precedence.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence

from adapters.agent.kubernetes.api_client import ApiClient, Json, metadata_of
from adapters.agent.kubernetes.api_objects import pod_address, pod_of
from adapters.agent.kubernetes.node_agent import PODS
from adapters.agent.kubernetes.watcher import Watcher
from adapters.agent.part import AgentPart
from core.events import Event, RemotePod, RemotePodsListed
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem

CHECK_S = 5.0

Rank = tuple[bool, str]
"""Among pods with the same address, one that is not being deleted wins, and then the newest."""


class RemotePods(AgentPart):
    """Watches the pods of the other nodes."""

    def __init__(
        self,
        client: ApiClient,
        node: str,
        report: Callable[[Event], None],
        *,
        cluster: Callable[[], Awaitable[str]],
        is_finished: Callable[[], bool],
        listed: list[Json],
    ) -> None:
        """`cluster` waits for the cluster's identity.

        `listed` is a recent list of pods, if there is one. It shortens the traffic outage, and is emptied after use.
        """
        self._client = client
        self._node = node
        self._report = report
        self._identify = cluster
        self._is_finished = is_finished
        self._first_list = listed
        self._cluster = ""
        self._addresses: dict[str, str] = {}
        """By the pod's UID."""
        self._claims: dict[str, dict[str, tuple[Rank, RemotePod]]] = {}
        """By address and UID."""
        self._failure = ""

    def problems(self) -> Iterator[ReportedProblem]:
        """Report that the labels may be out of date."""
        if self._failure:
            message = f"cannot watch the pods on Weave Net, so policies may deny new ones: {self._failure}"
            yield alarm(Problem.MIGRATION, message)

    async def run(self) -> None:
        """Watch the pods until the migration is finished."""
        self._cluster = await self._identify()
        self._listed(self._first_list, 0)
        self._first_list.clear()
        watcher = Watcher(self._client, PODS, "", listed=self._listed, changed=self._changed, on_error=self._failed)
        async with asyncio.TaskGroup() as group:
            watching = group.create_task(watcher.run())
            # The gateway's agent may not have published anything yet.
            await asyncio.sleep(CHECK_S)
            while not self._is_finished():
                await asyncio.sleep(CHECK_S)
            watching.cancel()
        self._failure = ""
        self._listed((), 0)

    async def close(self, *, is_final: bool = False) -> None:
        """Close the connection to the API server."""
        await self._client.close()

    def _failed(self, why: str) -> None:
        self._failure = why

    def _listed(self, items: Sequence[Json], _version: int) -> None:
        before, self._claims, self._addresses = self._claims, {}, {}
        for item in items:
            self._add(item)
        self._publish({**before, **self._claims})

    def _changed(self, kind: str, item: Json, _version: int) -> None:
        uid = str(metadata_of(item).get("uid"))
        address = self._addresses.pop(uid, "")
        before = self._claims.get(address, {}).pop(uid, None)
        if not self._claims.get(address, True):
            del self._claims[address]
        new = "" if kind == "DELETED" else self._add(item)
        # Most changes concern other parts of the status.
        if before != self._claims.get(new, {}).get(uid):
            self._publish(dict.fromkeys(filter(None, (address, new))))

    def _add(self, item: Json) -> str:
        """Record a pod; return its address, or an empty string if it has none on another node."""
        pod, address, metadata = pod_of(item), pod_address(item, except_on=self._node), metadata_of(item)
        if pod is None or not address:
            return ""
        uid, rank = (
            str(metadata["uid"]),
            (not metadata.get("deletionTimestamp"), str(metadata.get("creationTimestamp"))),
        )
        self._addresses[uid] = address
        self._claims.setdefault(address, {})[uid] = rank, RemotePod(address, pod.namespace, pod.labels, pod.ports)
        return address

    def _publish(self, addresses: Iterable[str]) -> None:
        pods, removed = list[RemotePod](), list[str]()
        for address in addresses:
            if claims := self._claims.get(address):
                pods.append(max(claims.values(), key=lambda claim: claim[0])[1])
            else:
                removed.append(address)
        self._report(RemotePodsListed(self._cluster, tuple(pods), tuple(removed)))

"""Tests how the agent on a Kubernetes node handles nodes and pods, using responses recorded from 1.20 and 1.36."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from aiohttp import web

from adapters.agent.kubernetes import node_agent, range_division, watcher
from adapters.agent.kubernetes.node_agent import AgentInterface, NodeAgent, UnknownPod
from adapters.shared.options.kubernetes import KubernetesOptions
from core.effects import Ok, Refusal
from core.events import Command, CommandReceived, Event, NodesListed, PoliciesListed, SetWorkload
from core.log_level import LogLevel
from core.policy.parse_network_policy import policy_of
from core.types import RequestId
from tests.support.problems import problem_text
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.kubernetes.sample_pods import NODE, mirror_annotations, pod_named
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer, fixed_response

ALL = [(f"dkk{number}", (f"10.98.0.{number}",)) for number in (1, 2, 3)]


class NodeHarness:
    """An API server, an agent on one of its nodes, and a fake replica that records the events that it receives."""

    def __init__(
        self,
        server: FakeApiServer,
        *,
        published: tuple[SetWorkload, ...] = (),
        universe: str = "",
        stored_division: str = "",
    ) -> None:
        self.server = server
        self.reported: list[Event] = []
        self.log: list[str] = []
        self.wants_nodes = False
        self.published = list(published)
        self._changed = asyncio.Event()
        self.division: tuple[str, ...] = ()
        if stored_division:
            server.config_map = {"data": {"divided-among.10.32.0.0_12": stored_division}}
        interface = AgentInterface(
            self._ask,
            self._report,
            lambda: self.wants_nodes,
            lambda: self.published,
            universe,
            lambda: self.division,
        )
        self.agent = NodeAgent(server.access, KubernetesOptions(NODE, "", ""), interface, self._write_log)

    async def _ask(self, command: Command) -> Ok | Refusal:
        self._report(CommandReceived(RequestId(1), command))
        return Ok("")

    def _report(self, event: Event) -> None:
        self.reported.append(event)
        self._changed.set()

    def _write_log(self, level: LogLevel, text: str) -> None:
        self.log.append(f"{level} {text}")
        self._changed.set()

    @property
    def lists(self) -> list[NodesListed]:
        return [event for event in self.reported if isinstance(event, NodesListed)]

    @property
    def pods(self) -> list[SetWorkload]:
        commands = (event.command for event in self.reported if isinstance(event, CommandReceived))
        return [command for command in commands if isinstance(command, SetWorkload)]

    async def until(self, predicate: Callable[[], Any]) -> None:
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            while not predicate():
                self._changed.clear()
                try:
                    await asyncio.wait_for(self._changed.wait(), 0.05)
                except TimeoutError:
                    continue


def with_harness(
    scenario: Callable[[NodeHarness], Awaitable[None]], version: str = "1.36", **options: Any
) -> NodeHarness:
    async def run() -> NodeHarness:
        async with FakeApiServer(version) as server:
            harness = NodeHarness(server, **options)
            running = asyncio.create_task(harness.agent.run())
            try:
                await scenario(harness)
            finally:
                running.cancel()
                await asyncio.wait([running])
            return harness

    return asyncio.run(run())


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watcher, "RETRY_S", 0.01)
    monkeypatch.setattr(node_agent, "RELIST_CHECK_S", 0.01)
    monkeypatch.setattr(node_agent, "RETRY_S", 0.01)
    monkeypatch.setattr(range_division, "CHECK_S", 0.01)


@pytest.mark.parametrize("version", ["1.20", "1.36"])
def test_all_nodes_are_reported_and_network_unavailable_is_cleared(version: str) -> None:
    async def scenario(harness: NodeHarness) -> None:
        await harness.until(lambda: harness.lists and harness.server.patches)
        (listed,) = harness.lists
        assert listed.node == NODE
        assert listed.is_fresh
        assert listed.version == int(harness.server.lists["nodes"]["metadata"]["resourceVersion"])
        assert listed.cluster == harness.server.lists["namespaces"]["items"][3]["metadata"]["uid"]
        assert sorted((node.name, node.addresses) for node in listed.nodes) == ALL
        (condition,) = harness.server.patches[0]["status"]["conditions"]
        assert (condition["type"], condition["status"]) == ("NetworkUnavailable", "False")
        assert f"PATCH /api/v1/nodes/{NODE}/status" in harness.server.requests

    with_harness(scenario, version)


def test_range_division_is_stored_in_the_config_map_and_restored_if_deleted() -> None:
    names = ("0a:00:00:00:00:01",)

    async def scenario(harness: NodeHarness) -> None:
        await harness.until(lambda: harness.lists)
        assert harness.lists[0].divided_among == ()
        harness.division = names
        await harness.until(lambda: harness.lists[-1].divided_among == names)
        assert harness.server.config_map is not None
        harness.server.config_map = None
        harness.wants_nodes = True
        await harness.until(lambda: harness.server.config_map is not None)

    with_harness(scenario, universe="10.32.0.0/12")


def test_invalid_range_division_in_the_config_map_raises_an_alarm() -> None:
    async def scenario(harness: NodeHarness) -> None:
        await harness.until(lambda: problem_text(harness.agent))
        assert "no pod gets an address before it does: apply the manifest of this version" in problem_text(
            harness.agent
        )
        assert f"WARN {problem_text(harness.agent)}" in harness.log

    with_harness(scenario, universe="10.32.0.0/12", stored_division="somebody")


def test_node_heartbeat_is_ignored_and_node_deletion_is_reported() -> None:
    async def scenario(harness: NodeHarness) -> None:
        await harness.until(lambda: harness.lists)
        first, _, last = harness.server.lists["nodes"]["items"]
        heartbeat = {**first, "metadata": {**first["metadata"], "resourceVersion": "500"}}
        deleted = {**last, "metadata": {**last["metadata"], "resourceVersion": "501"}}
        await harness.server.send_events(
            "nodes", {"type": "MODIFIED", "object": heartbeat}, {"type": "DELETED", "object": deleted}
        )
        await harness.until(lambda: len(harness.lists) > 1)
        listed = harness.lists[1]
        assert sorted(node.name for node in listed.nodes) == ["dkk1", "dkk2"]
        assert (listed.version, listed.is_fresh) == (501, False)

    with_harness(scenario)


def test_nodes_are_relisted_when_the_replica_requests_it() -> None:
    async def scenario(harness: NodeHarness) -> None:
        await harness.until(lambda: harness.lists)
        harness.wants_nodes = True
        await harness.until(lambda: len(harness.lists) > 1)
        assert harness.lists[1].is_fresh

    with_harness(scenario)


@pytest.mark.parametrize("version", ["1.20", "1.36"])
def test_labels_and_named_ports_of_local_pods_are_published_and_cached(version: str) -> None:
    async def scenario(harness: NodeHarness) -> None:
        events = harness.server.recording["pod-events"]
        local_events = [event for event in events if event["object"].get("spec", {}).get("nodeName") == NODE]
        metadata = local_events[0]["object"]["metadata"]
        await harness.server.send_events("pods", local_events[0])
        await harness.until(lambda: any(pod.uid == metadata["uid"] for pod in harness.pods))
        workload = await harness.agent.workload(metadata["namespace"], metadata["name"], metadata["uid"])
        assert workload.container == ""
        assert workload.labels == tuple(sorted(f"{key}={value}" for key, value in metadata["labels"].items()))
        assert workload.ports
        assert all("=" in port and port.endswith(("/tcp", "/udp")) for port in workload.ports)
        request_count = len(harness.server.requests)
        await harness.agent.workload(metadata["namespace"], metadata["name"], metadata["uid"])
        assert len(harness.server.requests) == request_count, "the pod is in the watch cache"

    with_harness(scenario, version)


def test_pod_missing_from_the_watch_cache_is_fetched_from_the_api_server() -> None:
    async def scenario(harness: NodeHarness) -> None:
        (web, *_) = [event["object"] for event in harness.server.recording["pod-events"]]
        harness.server.lists["pods"]["items"] = [web]
        metadata = web["metadata"]
        workload = await harness.agent.workload(metadata["namespace"], metadata["name"], metadata["uid"])
        assert workload.uid == metadata["uid"]
        with pytest.raises(UnknownPod, match="the API server does not know it"):
            await harness.agent.workload(metadata["namespace"], metadata["name"], "of-an-earlier-pod")

    with_harness(scenario)


def test_only_journalled_pods_are_resolved_while_the_api_server_is_down() -> None:
    async def scenario(harness: NodeHarness) -> None:
        await harness.server.__aexit__(None, None, None)
        harness.published = [SetWorkload("old", "default", "web", "u1", ("app=web",), ())]
        assert await harness.agent.workload("default", "web", "u1") == SetWorkload(
            "", "default", "web", "u1", ("app=web",)
        )
        for uid in ("u2", "u1"):
            with pytest.raises(UnknownPod, match=r"pod default/new .* is not known here: the API server is of no help"):
                await harness.agent.workload("default", "new", uid)
        await harness.until(lambda: problem_text(harness.agent))
        assert "Pod networking keeps working without it" in problem_text(harness.agent)

    with_harness(scenario)


def test_pod_that_forges_the_uid_of_another_pod_is_ignored() -> None:
    async def scenario(harness: NodeHarness) -> None:
        async def send_pod_event(kind: str, pod: dict[str, Any]) -> None:
            await harness.server.send_events("pods", {"type": kind, "object": pod})

        await harness.server.wait_for_watch("pods")
        await send_pod_event("ADDED", pod_named("shop", "web", "u1"))
        forged = pod_named("evil", "x", "u-x", claims="u1", app="admin")
        await send_pod_event("ADDED", forged)
        await send_pod_event("DELETED", forged)
        await send_pod_event("ADDED", pod_named("shop", "last", "u2"))
        await harness.until(lambda: any(published_pod.name == "last" for published_pod in harness.pods))
        assert not any(published_pod.namespace == "evil" for published_pod in harness.pods)
        harness.server.lists["pods"]["items"] = [forged]
        for uid in ("", "u-x"):
            with pytest.raises(UnknownPod, match=r"config\.hash has the identity of another one, u1"):
                await harness.agent.workload("evil", "x", uid)
        harness.server.lists["pods"]["items"] = []
        assert (await harness.agent.workload("shop", "web", "u1")).labels == ("app=web",)

    with_harness(scenario)


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("is_published", [True, False])
def test_forged_pod_uid_is_ignored_regardless_of_list_order(is_first: bool, is_published: bool) -> None:
    """After a restart, the published workload decides, because nothing else distinguishes two static pods."""
    real = pod_named("shop", "web", "u-of-the-server" if is_published else "u1", claims="u1" if is_published else "")
    forged = pod_named("evil", "x", "u-x", claims="u1", app="admin")
    last = pod_named("shop", "last", "u2")

    async def scenario(harness: NodeHarness) -> None:
        await harness.server.wait_for_watch("pods")
        harness.agent._pods_listed([forged, real, last] if is_first else [real, forged, last], 1)
        await harness.until(lambda: any(published_pod.name == "last" for published_pod in harness.pods))
        owners = [
            (published_pod.namespace, published_pod.name) for published_pod in harness.pods if published_pod.uid == "u1"
        ]
        assert owners == [("shop", "web")]

    with_harness(scenario, published=(SetWorkload("c1", "shop", "web", "u1"),) if is_published else ())


def test_uid_conflict_between_static_pods_is_resolved_by_the_cni_request() -> None:
    pods = [pod_named("evil", "x", "u-x", claims="u1"), pod_named("shop", "web", "u-of-the-server", claims="u1")]

    async def scenario(harness: NodeHarness) -> None:
        await harness.server.wait_for_watch("pods")
        harness.agent._pods_listed([*pods, pod_named("shop", "last", "u2")], 1)
        await harness.until(lambda: any(published_pod.name == "last" for published_pod in harness.pods))
        assert not any(published_pod.uid == "u1" for published_pod in harness.pods)
        harness.server.lists["pods"]["items"] = pods[1:]
        assert (await harness.agent.workload("shop", "web", "u1")).uid == "u1"

    with_harness(scenario)


def test_static_pod_is_published_under_its_kubelet_uid() -> None:
    """While the API server is down, the journal is the only source of the pod's labels."""
    metadata = {"namespace": "default", "name": "web-n2", "uid": "u-of-the-server", "resourceVersion": "100001"}
    metadata |= {"labels": {"app": "web"}, "annotations": mirror_annotations("u-of-kubelet")}

    async def scenario(harness: NodeHarness) -> None:
        pod = {"metadata": metadata, "spec": {"nodeName": NODE}}
        await harness.server.send_events("pods", {"type": "ADDED", "object": pod})
        await harness.until(lambda: any(published_pod.name == "web-n2" for published_pod in harness.pods))

    published = next(published_pod for published_pod in with_harness(scenario).pods if published_pod.name == "web-n2")

    async def after_restart(harness: NodeHarness) -> None:
        await harness.server.__aexit__(None, None, None)
        assert (await harness.agent.workload("default", "web-n2", "u-of-kubelet")).labels == ("app=web",)

    with_harness(after_restart, published=(published,))


def test_journalled_pod_is_still_resolved_after_its_old_container_is_removed() -> None:
    web = SetWorkload("old", "default", "web", "u1", ("app=web",), ())

    async def scenario(harness: NodeHarness) -> None:
        await harness.server.__aexit__(None, None, None)
        harness.published = []
        assert await harness.agent.workload("default", "web", "u1") == SetWorkload(
            "", "default", "web", "u1", ("app=web",)
        )

    with_harness(scenario, published=(web,))


def test_pod_lookup_times_out_if_the_api_server_is_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_agent, "WORKLOAD_TIMEOUT_S", 0.05)

    async def scenario(harness: NodeHarness) -> None:
        async def never_respond(_request: object) -> Any:
            await asyncio.Event().wait()

        await harness.server.wait_for_watch("pods")
        await harness.until(lambda: harness.server.patches)
        await harness.server.wait_for_watch("nodes")
        harness.server.overrides.append(never_respond)
        with pytest.raises(UnknownPod, match="has not answered within"):
            await harness.agent.workload("default", "new", "u2")

    with_harness(scenario)


async def fail_to_list_pods_for_a_while(harness: NodeHarness, expired_event: dict[str, Any]) -> None:
    server = harness.server

    async def next_request(*, is_watch: bool) -> None:
        server.requests.clear()
        await harness.until(
            lambda: any("/pods?" in item and ("watch=" in item) == is_watch for item in server.requests)
        )

    pods = server.lists.pop("pods")
    await server.send_events("pods", expired_event)
    await next_request(is_watch=False)
    server._changes["pods"].clear()
    server.lists["pods"] = pods
    await next_request(is_watch=True)


def test_watch_recovers_from_410_gone_and_ignores_a_stale_list() -> None:
    async def scenario(harness: NodeHarness) -> None:
        await harness.server.wait_for_watch("nodes")
        await harness.server.wait_for_watch("pods")
        expired_event = {"type": "ERROR", "object": {"kind": "Status", "code": 410, "message": "too old"}}
        lists = harness.server.lists["nodes"]
        now = lists["metadata"]
        lists["metadata"] = {"resourceVersion": "7"}
        await harness.server.send_events("nodes", expired_event)
        await harness.until(lambda: any("older data" in note for note in harness.log))
        assert len(harness.lists) == 1
        await fail_to_list_pods_for_a_while(harness, expired_event)
        assert "INFO the API server answers again" not in harness.log, "the nodes are still missing"
        lists["metadata"] = {**now, "resourceVersion": "900"}
        harness.server._changes["nodes"].clear()
        await harness.until(lambda: len(harness.lists) == 2)
        assert harness.lists[1].version == 900
        await harness.until(lambda: "INFO the API server answers again" in harness.log)
        assert problem_text(harness.agent) == ""

    with_harness(scenario)


def test_label_update_during_a_pod_lookup_overrides_the_stale_response() -> None:
    def pod(version: str, app: str) -> dict[str, Any]:
        metadata = {"namespace": "shop", "name": "web", "uid": "u1", "resourceVersion": version, "labels": {"app": app}}
        return {"metadata": metadata, "spec": {"nodeName": NODE}}

    async def scenario(harness: NodeHarness) -> None:
        async def late(_request: object) -> Any:
            await harness.server.send_events("pods", {"type": "ADDED", "object": pod("100001", "new")})
            await harness.until(lambda: any(published_pod.uid == "u1" for published_pod in harness.pods))
            return web.json_response({"items": [pod("100000", "old")]})

        await harness.server.wait_for_watch("pods")
        for resource in ("nodes", "namespaces", "networkpolicies"):
            await harness.server.wait_for_watch(resource)
        await harness.until(
            lambda: harness.server.patches and any(isinstance(event, PoliciesListed) for event in harness.reported)
        )
        harness.server.overrides.append(late)
        assert (await harness.agent.workload("shop", "web", "u1")).labels == ("app=new",)

    with_harness(scenario)


def test_policies_are_reported_in_full_and_then_incrementally() -> None:
    policy = {"metadata": {"name": "p", "namespace": "shop", "resourceVersion": "2"}, "spec": {"podSelector": {}}}

    def listed(harness: NodeHarness) -> list[PoliciesListed]:
        return [event for event in harness.reported if isinstance(event, PoliciesListed)]

    async def scenario(harness: NodeHarness) -> None:
        await harness.until(lambda: listed(harness))
        (full_list,) = listed(harness)
        assert full_list.is_full_sync
        assert {json.loads(text)["kind"] for text in full_list.documents} == {"Namespace"}
        await harness.server.send_events("networkpolicies", {"type": "ADDED", "object": policy})
        await harness.until(lambda: len(listed(harness)) == 2)
        (text,) = listed(harness)[1].documents
        assert policy_of(json.loads(text)).title == "shop/p"
        gone = {**policy, "metadata": {**policy["metadata"], "resourceVersion": "3"}}
        await harness.server.send_events("networkpolicies", {"type": "DELETED", "object": gone})
        await harness.until(lambda: len(listed(harness)) == 3)
        assert listed(harness)[2].removed == ("policy/shop/p",)

    with_harness(scenario)


def test_malformed_list_response_is_not_treated_as_an_empty_list() -> None:
    async def run() -> None:
        async with FakeApiServer() as server:
            server.overrides += [fixed_response(b"{}")] * 5
            harness = NodeHarness(server)
            running = asyncio.create_task(harness.agent.run())
            await harness.until(lambda: any(isinstance(event, PoliciesListed) for event in harness.reported))
            running.cancel()
            await asyncio.wait([running])
            full_list = next(event for event in harness.reported if isinstance(event, PoliciesListed))
            assert len(full_list.documents) == len(server.lists["namespaces"]["items"])

    asyncio.run(run())


def test_node_list_is_retried_after_malformed_responses() -> None:
    async def scenario(harness: NodeHarness) -> None:
        await harness.until(lambda: harness.lists)

    async def run() -> None:
        async with FakeApiServer() as server:
            server.overrides += [
                fixed_response(b"x"),
                fixed_response(b'{"items": [{"metadata": 7}, 3]}'),
                fixed_response(b"", 500),
            ]
            harness = NodeHarness(server)
            running = asyncio.create_task(harness.agent.run())
            await scenario(harness)
            running.cancel()
            await asyncio.wait([running])

    asyncio.run(run())

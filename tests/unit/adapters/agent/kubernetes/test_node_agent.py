"""Tests how the agent on a Kubernetes node handles nodes and pods, using responses recorded from 1.20 and 1.36."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from aiohttp import web

from adapters.agent.kubernetes import node_agent, range_division, watcher
from adapters.agent.kubernetes.api_objects import pod_of
from adapters.agent.kubernetes.node_agent import AgentInterface, NodeAgent, UnknownPod
from adapters.shared.options.kubernetes import KubernetesOptions
from core.effects import Ok, Refusal
from core.events import Command, CommandReceived, Event, NodesListed, PoliciesListed, SetWorkload
from core.log_level import LogLevel
from core.policy.parse_network_policy import policy_of
from core.types import RequestId
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.kubernetes.small_api_server import SmallApiServer, says

NODE = "dkk2"
ALL = [(f"dkk{number}", (f"10.98.0.{number}",)) for number in (1, 2, 3)]


class Lab:
    """An API server, an agent on one of its nodes, and a fake replica that records the events that it receives."""

    def __init__(
        self,
        server: SmallApiServer,
        *,
        published: tuple[SetWorkload, ...] = (),
        universe: str = "",
        kept: str = "",
    ) -> None:
        self.server = server
        self.told: list[Event] = []
        self.notes: list[str] = []
        self.wants_nodes = False
        self.published = list(published)
        self._changed = asyncio.Event()
        self.division: tuple[str, ...] = ()
        if kept:
            server.config_map = {"data": {"divided-among.10.32.0.0_12": kept}}
        side = AgentInterface(
            self._ask,
            self._report,
            lambda: self.wants_nodes,
            lambda: self.published,
            universe,
            lambda: self.division,
        )
        self.agent = NodeAgent(server.access, KubernetesOptions(NODE, "", ""), side, self._note)

    async def _ask(self, command: Command) -> Ok | Refusal:
        self._report(CommandReceived(RequestId(1), command))
        return Ok("")

    def _report(self, event: Event) -> None:
        self.told.append(event)
        self._changed.set()

    def _note(self, level: LogLevel, text: str) -> None:
        self.notes.append(f"{level} {text}")
        self._changed.set()

    @property
    def lists(self) -> list[NodesListed]:
        return [event for event in self.told if isinstance(event, NodesListed)]

    @property
    def pods(self) -> list[SetWorkload]:
        commands = (event.command for event in self.told if isinstance(event, CommandReceived))
        return [command for command in commands if isinstance(command, SetWorkload)]

    async def until(self, is_so: Callable[[], Any]) -> None:
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            while not is_so():
                self._changed.clear()
                try:
                    await asyncio.wait_for(self._changed.wait(), 0.05)
                except TimeoutError:
                    continue


def with_lab(work: Callable[[Lab], Awaitable[None]], version: str = "1.36", **options: Any) -> Lab:
    async def run() -> Lab:
        async with SmallApiServer(version) as server:
            lab = Lab(server, **options)
            running = asyncio.create_task(lab.agent.run())
            try:
                await work(lab)
            finally:
                running.cancel()
                await asyncio.wait([running])
            return lab

    return asyncio.run(run())


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watcher, "RETRY_S", 0.01)
    monkeypatch.setattr(node_agent, "RELIST_CHECK_S", 0.01)
    monkeypatch.setattr(node_agent, "RETRY_S", 0.01)
    monkeypatch.setattr(range_division, "CHECK_S", 0.01)


@pytest.mark.parametrize("version", ["1.20", "1.36"])
def test_all_nodes_are_reported_and_network_unavailable_is_cleared(version: str) -> None:
    async def work(lab: Lab) -> None:
        await lab.until(lambda: lab.lists and lab.server.patches)
        (found,) = lab.lists
        assert found.node == NODE
        assert found.is_fresh
        assert found.version == int(lab.server.lists["nodes"]["metadata"]["resourceVersion"])
        assert found.cluster == lab.server.lists["namespaces"]["items"][3]["metadata"]["uid"]
        assert sorted((node.name, node.addresses) for node in found.nodes) == ALL
        (condition,) = lab.server.patches[0]["status"]["conditions"]
        assert (condition["type"], condition["status"]) == ("NetworkUnavailable", "False")
        assert f"PATCH /api/v1/nodes/{NODE}/status" in lab.server.asked

    with_lab(work, version)


def test_range_division_is_stored_in_the_config_map_and_restored_if_deleted() -> None:
    names = ("0a:00:00:00:00:01",)

    async def work(lab: Lab) -> None:
        await lab.until(lambda: lab.lists)
        assert lab.lists[0].divided_among == ()
        lab.division = names
        await lab.until(lambda: lab.lists[-1].divided_among == names)
        assert lab.server.config_map is not None
        lab.server.config_map = None
        lab.wants_nodes = True
        await lab.until(lambda: lab.server.config_map is not None)

    with_lab(work, universe="10.32.0.0/12")


def test_invalid_range_division_in_the_config_map_raises_an_alarm() -> None:
    async def work(lab: Lab) -> None:
        await lab.until(lambda: lab.agent.alarm())
        assert "no pod gets an address before it does: apply the manifest of this version" in lab.agent.alarm()
        assert f"WARN {lab.agent.alarm()}" in lab.notes

    with_lab(work, universe="10.32.0.0/12", kept="somebody")


def test_node_heartbeat_is_ignored_and_node_deletion_is_reported() -> None:
    async def work(lab: Lab) -> None:
        await lab.until(lambda: lab.lists)
        first, _, last = lab.server.lists["nodes"]["items"]
        beat = {**first, "metadata": {**first["metadata"], "resourceVersion": "500"}}
        gone = {**last, "metadata": {**last["metadata"], "resourceVersion": "501"}}
        await lab.server.tell("nodes", {"type": "MODIFIED", "object": beat}, {"type": "DELETED", "object": gone})
        await lab.until(lambda: len(lab.lists) > 1)
        found = lab.lists[1]
        assert sorted(node.name for node in found.nodes) == ["dkk1", "dkk2"]
        assert (found.version, found.is_fresh) == (501, False)

    with_lab(work)


def test_nodes_are_relisted_when_the_replica_requests_it() -> None:
    async def work(lab: Lab) -> None:
        await lab.until(lambda: lab.lists)
        lab.wants_nodes = True
        await lab.until(lambda: len(lab.lists) > 1)
        assert lab.lists[1].is_fresh

    with_lab(work)


@pytest.mark.parametrize("version", ["1.20", "1.36"])
def test_labels_and_named_ports_of_local_pods_are_published_and_cached(version: str) -> None:
    async def work(lab: Lab) -> None:
        events = lab.server.recording["pod-events"]
        here = [event for event in events if event["object"].get("spec", {}).get("nodeName") == NODE]
        about = here[0]["object"]["metadata"]
        await lab.server.tell("pods", here[0])
        await lab.until(lambda: any(pod.uid == about["uid"] for pod in lab.pods))
        found = await lab.agent.workload(about["namespace"], about["name"], about["uid"])
        assert found.container == ""
        assert found.labels == tuple(sorted(f"{key}={value}" for key, value in about["labels"].items()))
        assert found.ports
        assert all("=" in port and port.endswith(("/tcp", "/udp")) for port in found.ports)
        asked = len(lab.server.asked)
        await lab.agent.workload(about["namespace"], about["name"], about["uid"])
        assert len(lab.server.asked) == asked, "the watch knows it"

    with_lab(work, version)


def test_pod_missing_from_the_watch_cache_is_fetched_from_the_api_server() -> None:
    async def work(lab: Lab) -> None:
        (web, *_) = [event["object"] for event in lab.server.recording["pod-events"]]
        lab.server.lists["pods"]["items"] = [web]
        about = web["metadata"]
        found = await lab.agent.workload(about["namespace"], about["name"], about["uid"])
        assert found.uid == about["uid"]
        with pytest.raises(UnknownPod, match="the API server does not know it"):
            await lab.agent.workload(about["namespace"], about["name"], "of-an-earlier-pod")

    with_lab(work)


def test_only_journalled_pods_are_resolved_while_the_api_server_is_down() -> None:
    async def work(lab: Lab) -> None:
        await lab.server.__aexit__(None, None, None)
        lab.published = [SetWorkload("old", "default", "web", "u1", ("app=web",), ())]
        assert await lab.agent.workload("default", "web", "u1") == SetWorkload("", "default", "web", "u1", ("app=web",))
        for uid in ("u2", "u1"):
            with pytest.raises(UnknownPod, match=r"pod default/new .* is not known here: the API server is of no help"):
                await lab.agent.workload("default", "new", uid)
        await lab.until(lambda: lab.agent.alarm())
        assert "Pod networking keeps working without it" in lab.agent.alarm()

    with_lab(work)


def annotations(uid: str) -> dict[str, str]:
    """Return the annotations of a kubelet's mirror pod, which any other pod can forge."""
    return {"kubernetes.io/config.hash": uid, "kubernetes.io/config.mirror": uid}


def pod_named(namespace: str, name: str, uid: str, *, claims: str = "", app: str = "web") -> dict[str, Any]:
    about = {"namespace": namespace, "name": name, "uid": uid, "resourceVersion": "100001", "labels": {"app": app}}
    return {"metadata": about | ({"annotations": annotations(claims)} if claims else {}), "spec": {"nodeName": NODE}}


def test_config_hash_annotation_overrides_the_uid_only_for_mirror_pods() -> None:
    forged = pod_named("evil", "x", "u-x")
    forged["metadata"]["annotations"] = {"kubernetes.io/config.hash": "u1"}
    found = pod_of(forged)
    assert found is not None
    assert found.uid == "u-x"


def test_pod_that_forges_the_uid_of_another_pod_is_ignored() -> None:
    async def work(lab: Lab) -> None:
        async def tell(kind: str, pod: dict[str, Any]) -> None:
            await lab.server.tell("pods", {"type": kind, "object": pod})

        await lab.server.watched("pods")
        await tell("ADDED", pod_named("shop", "web", "u1"))
        forged = pod_named("evil", "x", "u-x", claims="u1", app="admin")
        await tell("ADDED", forged)
        await tell("DELETED", forged)
        await tell("ADDED", pod_named("shop", "last", "u2"))
        await lab.until(lambda: any(one.name == "last" for one in lab.pods))
        assert not any(one.namespace == "evil" for one in lab.pods)
        lab.server.lists["pods"]["items"] = [forged]
        for uid in ("", "u-x"):
            with pytest.raises(UnknownPod, match=r"config\.hash has the identity of another one, u1"):
                await lab.agent.workload("evil", "x", uid)
        lab.server.lists["pods"]["items"] = []
        assert (await lab.agent.workload("shop", "web", "u1")).labels == ("app=web",)

    with_lab(work)


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("is_published", [True, False])
def test_forged_pod_uid_is_ignored_regardless_of_list_order(is_first: bool, is_published: bool) -> None:
    """After a restart, the published workload decides, because nothing else distinguishes two static pods."""
    real = pod_named("shop", "web", "u-of-the-server" if is_published else "u1", claims="u1" if is_published else "")
    forged = pod_named("evil", "x", "u-x", claims="u1", app="admin")
    last = pod_named("shop", "last", "u2")

    async def work(lab: Lab) -> None:
        await lab.server.watched("pods")
        lab.agent._pods_listed([forged, real, last] if is_first else [real, forged, last], 1)
        await lab.until(lambda: any(one.name == "last" for one in lab.pods))
        found = [(one.namespace, one.name) for one in lab.pods if one.uid == "u1"]
        assert found == [("shop", "web")]

    with_lab(work, published=(SetWorkload("c1", "shop", "web", "u1"),) if is_published else ())


def test_uid_conflict_between_static_pods_is_resolved_by_the_cni_request() -> None:
    pods = [pod_named("evil", "x", "u-x", claims="u1"), pod_named("shop", "web", "u-of-the-server", claims="u1")]

    async def work(lab: Lab) -> None:
        await lab.server.watched("pods")
        lab.agent._pods_listed([*pods, pod_named("shop", "last", "u2")], 1)
        await lab.until(lambda: any(one.name == "last" for one in lab.pods))
        assert not any(one.uid == "u1" for one in lab.pods)
        lab.server.lists["pods"]["items"] = pods[1:]
        assert (await lab.agent.workload("shop", "web", "u1")).uid == "u1"

    with_lab(work)


def test_static_pod_is_published_under_its_kubelet_uid() -> None:
    """While the API server is down, the journal is the only source of the pod's labels."""
    about = {"namespace": "default", "name": "web-n2", "uid": "u-of-the-server", "resourceVersion": "100001"}
    about |= {"labels": {"app": "web"}, "annotations": annotations("u-of-kubelet")}

    async def work(lab: Lab) -> None:
        pod = {"metadata": about, "spec": {"nodeName": NODE}}
        await lab.server.tell("pods", {"type": "ADDED", "object": pod})
        await lab.until(lambda: any(one.name == "web-n2" for one in lab.pods))

    published = next(one for one in with_lab(work).pods if one.name == "web-n2")

    async def later(lab: Lab) -> None:
        await lab.server.__aexit__(None, None, None)
        assert (await lab.agent.workload("default", "web-n2", "u-of-kubelet")).labels == ("app=web",)

    with_lab(later, published=(published,))


def test_journalled_pod_is_still_resolved_after_its_old_container_is_removed() -> None:
    web = SetWorkload("old", "default", "web", "u1", ("app=web",), ())

    async def work(lab: Lab) -> None:
        await lab.server.__aexit__(None, None, None)
        lab.published = []
        assert await lab.agent.workload("default", "web", "u1") == SetWorkload("", "default", "web", "u1", ("app=web",))

    with_lab(work, published=(web,))


def test_pod_lookup_times_out_if_the_api_server_is_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_agent, "WORKLOAD_TIMEOUT_S", 0.05)

    async def work(lab: Lab) -> None:
        async def silent(_request: object) -> Any:
            await asyncio.Event().wait()

        await lab.server.watched("pods")
        await lab.until(lambda: lab.server.patches)
        await lab.server.watched("nodes")
        lab.server.odd.append(silent)
        with pytest.raises(UnknownPod, match="has not answered within"):
            await lab.agent.workload("default", "new", "u2")

    with_lab(work)


def test_watch_recovers_from_410_gone_and_ignores_a_stale_list() -> None:
    async def work(lab: Lab) -> None:
        await lab.server.watched("nodes")
        await lab.server.watched("pods")
        forgotten = {"type": "ERROR", "object": {"kind": "Status", "code": 410, "message": "too old"}}
        lists = lab.server.lists["nodes"]
        now = lists["metadata"]
        lists["metadata"] = {"resourceVersion": "7"}
        await lab.server.tell("nodes", forgotten)
        await lab.until(lambda: any("older data" in note for note in lab.notes))
        assert len(lab.lists) == 1
        lists["metadata"] = {**now, "resourceVersion": "900"}
        lab.server._changes["nodes"].clear()
        await lab.until(lambda: len(lab.lists) == 2)
        assert lab.lists[1].version == 900
        await lab.until(lambda: "INFO the API server answers again" in lab.notes)
        assert lab.agent.alarm() == ""

    with_lab(work)


def test_label_update_during_a_pod_lookup_overrides_the_stale_response() -> None:
    def pod(version: str, app: str) -> dict[str, Any]:
        about = {"namespace": "shop", "name": "web", "uid": "u1", "resourceVersion": version, "labels": {"app": app}}
        return {"metadata": about, "spec": {"nodeName": NODE}}

    async def work(lab: Lab) -> None:
        async def late(_request: object) -> Any:
            await lab.server.tell("pods", {"type": "ADDED", "object": pod("100001", "new")})
            await lab.until(lambda: any(one.uid == "u1" for one in lab.pods))
            return web.json_response({"items": [pod("100000", "old")]})

        await lab.server.watched("pods")
        for what in ("nodes", "namespaces", "networkpolicies"):
            await lab.server.watched(what)
        await lab.until(lambda: lab.server.patches and any(isinstance(event, PoliciesListed) for event in lab.told))
        lab.server.odd.append(late)
        assert (await lab.agent.workload("shop", "web", "u1")).labels == ("app=new",)

    with_lab(work)


def test_policies_are_reported_in_full_and_then_incrementally() -> None:
    policy = {"metadata": {"name": "p", "namespace": "shop", "resourceVersion": "2"}, "spec": {"podSelector": {}}}

    def listed(lab: Lab) -> list[PoliciesListed]:
        return [event for event in lab.told if isinstance(event, PoliciesListed)]

    async def work(lab: Lab) -> None:
        await lab.until(lambda: listed(lab))
        (whole,) = listed(lab)
        assert whole.is_whole
        assert {json.loads(text)["kind"] for text in whole.documents} == {"Namespace"}
        await lab.server.tell("networkpolicies", {"type": "ADDED", "object": policy})
        await lab.until(lambda: len(listed(lab)) == 2)
        (text,) = listed(lab)[1].documents
        assert policy_of(json.loads(text)).title == "shop/p"
        gone = {**policy, "metadata": {**policy["metadata"], "resourceVersion": "3"}}
        await lab.server.tell("networkpolicies", {"type": "DELETED", "object": gone})
        await lab.until(lambda: len(listed(lab)) == 3)
        assert listed(lab)[2].removed == ("policy/shop/p",)

    with_lab(work)


def test_malformed_list_response_is_not_treated_as_an_empty_list() -> None:
    async def run() -> None:
        async with SmallApiServer() as server:
            server.odd += [says(b"{}")] * 5
            lab = Lab(server)
            running = asyncio.create_task(lab.agent.run())
            await lab.until(lambda: any(isinstance(event, PoliciesListed) for event in lab.told))
            running.cancel()
            await asyncio.wait([running])
            whole = next(event for event in lab.told if isinstance(event, PoliciesListed))
            assert len(whole.documents) == len(server.lists["namespaces"]["items"])

    asyncio.run(run())


def test_node_list_is_retried_after_malformed_responses() -> None:
    async def work(lab: Lab) -> None:
        await lab.until(lambda: lab.lists)

    async def run() -> None:
        async with SmallApiServer() as server:
            server.odd += [says(b"x"), says(b'{"items": [{"metadata": 7}, 3]}'), says(b"", 500)]
            lab = Lab(server)
            running = asyncio.create_task(lab.agent.run())
            await work(lab)
            running.cancel()
            await asyncio.wait([running])

    asyncio.run(run())

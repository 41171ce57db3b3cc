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
    """A server, an agent on one of its nodes, and a replica that writes down what it is told."""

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
def test_all_nodes_are_reported_and_this_one_says_that_its_network_is_there(version: str) -> None:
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


def test_the_server_keeps_how_the_range_is_divided_and_gets_it_back_if_it_has_lost_it() -> None:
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


def test_a_server_that_keeps_no_division_is_an_alarm() -> None:
    async def work(lab: Lab) -> None:
        await lab.until(lambda: lab.agent.alarm())
        assert "no pod gets an address before it does: apply the manifest of this version" in lab.agent.alarm()
        assert f"WARN {lab.agent.alarm()}" in lab.notes

    with_lab(work, universe="10.32.0.0/12", kept="somebody")


def test_heartbeats_are_no_news_and_a_deleted_node_is() -> None:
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


def test_the_replica_gets_a_fresh_list_when_it_wants_one() -> None:
    async def work(lab: Lab) -> None:
        await lab.until(lambda: lab.lists)
        lab.wants_nodes = True
        await lab.until(lambda: len(lab.lists) > 1)
        assert lab.lists[1].is_fresh

    with_lab(work)


@pytest.mark.parametrize("version", ["1.20", "1.36"])
def test_labels_and_named_ports_of_pods_here_are_published_and_known_to_the_plugin(version: str) -> None:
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


def test_a_pod_that_no_watch_has_shown_yet_is_asked_for() -> None:
    async def work(lab: Lab) -> None:
        (web, *_) = [event["object"] for event in lab.server.recording["pod-events"]]
        lab.server.lists["pods"]["items"] = [web]
        about = web["metadata"]
        found = await lab.agent.workload(about["namespace"], about["name"], about["uid"])
        assert found.uid == about["uid"]
        with pytest.raises(UnknownPod, match="the API server does not know it"):
            await lab.agent.workload(about["namespace"], about["name"], "of-an-earlier-pod")

    with_lab(work)


def test_without_the_server_a_pod_of_the_journal_can_restart_and_others_wait() -> None:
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
    """Return those of a pod that kubelet has made of a file, or of one that says so."""
    return {"kubernetes.io/config.hash": uid, "kubernetes.io/config.mirror": uid}


def pod_named(namespace: str, name: str, uid: str, *, claims: str = "", app: str = "web") -> dict[str, Any]:
    about = {"namespace": namespace, "name": name, "uid": uid, "resourceVersion": "100001", "labels": {"app": app}}
    return {"metadata": about | ({"annotations": annotations(claims)} if claims else {}), "spec": {"nodeName": NODE}}


def test_only_kubelet_s_copies_of_static_pods_have_the_identity_that_an_annotation_says() -> None:
    forged = pod_named("evil", "x", "u-x")
    forged["metadata"]["annotations"] = {"kubernetes.io/config.hash": "u1"}
    found = pod_of(forged)
    assert found is not None
    assert found.uid == "u-x"


def test_a_pod_that_says_it_is_another_one_is_ignored() -> None:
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
def test_the_order_of_a_list_does_not_say_whose_an_identity_is(is_first: bool, is_published: bool) -> None:
    """After a restart, what was published counts: two static pods have nothing else to tell them apart."""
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


def test_of_two_static_pods_with_one_identity_the_runtime_knows_which_is_which() -> None:
    pods = [pod_named("evil", "x", "u-x", claims="u1"), pod_named("shop", "web", "u-of-the-server", claims="u1")]

    async def work(lab: Lab) -> None:
        await lab.server.watched("pods")
        lab.agent._pods_listed([*pods, pod_named("shop", "last", "u2")], 1)
        await lab.until(lambda: any(one.name == "last" for one in lab.pods))
        assert not any(one.uid == "u1" for one in lab.pods)
        lab.server.lists["pods"]["items"] = pods[1:]
        assert (await lab.agent.workload("shop", "web", "u1")).uid == "u1"

    with_lab(work)


def test_a_static_pod_is_published_by_the_identity_with_which_it_restarts() -> None:
    """Without the server, only the journal says which labels it has."""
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


def test_a_pod_of_the_journal_is_known_when_its_old_container_is_forgotten() -> None:
    web = SetWorkload("old", "default", "web", "u1", ("app=web",), ())

    async def work(lab: Lab) -> None:
        await lab.server.__aexit__(None, None, None)
        lab.published = []
        assert await lab.agent.workload("default", "web", "u1") == SetWorkload("", "default", "web", "u1", ("app=web",))

    with_lab(work, published=(web,))


def test_a_server_that_is_slow_does_not_keep_the_plugin_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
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


def test_it_goes_on_when_the_server_was_away_has_forgotten_or_answers_with_old_data() -> None:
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


def test_labels_that_change_while_the_server_is_asked_count() -> None:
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


def test_policies_are_reported_whole_and_then_as_they_change() -> None:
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


def test_an_answer_that_is_no_list_does_not_count_as_an_empty_one() -> None:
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


def test_garbage_is_waited_out() -> None:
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

"""Tests the CNI plugin's requests to the agent, their order, and its errors when they fail."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from adapters.agent.runtimes import connector
from adapters.agent.runtimes.cni.plugin import CniPlugin
from adapters.agent.runtimes.cni.request import TRY_AGAIN, CniError
from core.effects import Ok, Refusal
from core.events import AttachRequested, ContainerGone, DetachRequested, Event, SetWorkload
from core.facts.types import AttachmentRecord
from core.kernel.plan import EXPOSED, AttachmentId
from core.types import RequestId
from tests.unit.core.playbook import config

POD = SetWorkload("", "default", "web-0", "u1", ("app=web",))
ARGUMENTS = "IgnoreUnknown=1;K8S_POD_NAMESPACE=default;K8S_POD_NAME=web-0;K8S_POD_UID=u1"


class Agent:
    """A fake state and replica that complete every request immediately, unless they are set to refuse it."""

    def __init__(self, *, knows_pods: bool = False) -> None:
        self.config = config(datapath=True)
        self.interfaces: dict[AttachmentId, AttachmentRecord] = {}
        self.events: list[Event] = []
        self.refusals: dict[type[Event], str] = {}
        self.is_stuck = False
        self.routed: tuple[str, ...] = ()
        self.connector = connector.Connector(self, self.submit, self.events.append)  # type: ignore[arg-type]  # a fake
        self.plugin = CniPlugin(self, self.submit, self.connector, self if knows_pods else None)  # type: ignore[arg-type]

    async def submit(self, make_event: Callable[[RequestId], Event]) -> Ok | Refusal:
        event = make_event(RequestId(1))
        self.events.append(event)
        await asyncio.sleep(3600 if self.is_stuck else 0)
        if type(event) in self.refusals:
            return Refusal(self.refusals[type(event)])
        if isinstance(event, AttachRequested):
            address = "10.32.0.1/12" if event.container == EXPOSED[0] else "10.32.0.2/12"
            record = AttachmentRecord("02:00:00:00:00:01", (address,), event.netns, False, "attach", 0)
            self.interfaces[event.container, event.ifname] = record
            return Ok(address)
        if isinstance(event, DetachRequested):
            if event.container == "stuck":
                raise CniError(TRY_AGAIN, "it is busy")
            del self.interfaces[event.container, event.ifname]
        return Ok("")

    def attachment(self, attachment: AttachmentId) -> AttachmentRecord | None:
        return self.interfaces.get(attachment)

    def is_known(self, attachment: AttachmentId) -> bool:
        return attachment in self.interfaces

    def is_pod(self, container: str) -> bool:
        return container == "c1"

    def exposed(self) -> tuple[str, ...]:
        record = self.interfaces.get(EXPOSED)
        return () if record is None else record.addresses

    def interfaces_of(self, container: str) -> tuple[str, ...]:
        return tuple(ifname for name, ifname in self.interfaces if name == container)

    def routed_by_others(self, _attachment: AttachmentId) -> tuple[str, ...]:
        return self.routed

    def created_in(self, _network: str) -> Iterator[AttachmentId]:
        return iter(self.interfaces)

    async def workload(self, _namespace: str, name: str, _uid: str) -> SetWorkload:
        if name != POD.name:
            raise LookupError(f"{name} is not known here")
        return POD

    def invoke(
        self, command: str = "ADD", netns: str = "/run/netns/c1", arguments: str = ARGUMENTS, **config: object
    ) -> dict[str, Any]:
        """Return the plugin's output for the container `c1`, or an empty dict if it prints nothing."""
        variables = (
            f"CNI_COMMAND={command}\nCNI_CONTAINERID=c1\nCNI_IFNAME=eth0\nCNI_NETNS={netns}\nCNI_ARGS={arguments}"
        )
        text = json.dumps({"cniVersion": "1.1.0", "name": "pods", "cni.dev/valid-attachments": [], **config})
        return asyncio.run(self.plugin.answer(f"{variables}\n\n{text}".encode()))[1] or {}

    def kinds(self) -> list[str]:
        """Return the types of the requests and events, in order."""
        return [
            f"{type(event).__name__} {event.container}" if isinstance(event, AttachRequested) else type(event).__name__
            for event in self.events
        ]


def test_a_pod_is_attached_with_its_labels() -> None:
    agent = Agent(knows_pods=True)
    assert agent.invoke()["ips"] == [{"address": "10.32.0.2/12", "interface": 1, "gateway": "10.32.0.1"}]
    assert agent.kinds() == ["AttachRequested weave:expose", "AttachRequested c1"]
    assert [event.workload for event in agent.events if isinstance(event, AttachRequested)] == [None, POD]


def test_host_is_exposed_once_and_before_the_first_pod() -> None:
    agent = Agent()
    for _ in range(2):
        asyncio.run(agent.connector.expose())
    agent.invoke()
    assert agent.kinds() == ["AttachRequested weave:expose", "AttachRequested c1"]


def test_add_for_an_unknown_pod_fails_with_try_again() -> None:
    agent = Agent(knows_pods=True)
    error = agent.invoke(arguments=ARGUMENTS.replace("web-0", "other"))
    assert (error["code"], error["msg"]) == (11, "weave: other is not known here")
    assert "AttachRequested c1" not in agent.kinds()


def test_pod_arguments_are_ignored_outside_kubernetes() -> None:
    agent = Agent()
    agent.invoke()
    assert agent.kinds() == ["AttachRequested weave:expose", "AttachRequested c1"]


def test_add_timeout_fails_with_try_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connector, "ADD_TIMEOUT_S", 0.0)
    agent = Agent()
    agent.is_stuck = True
    assert agent.invoke()["code"] == 11


def test_failed_add_releases_the_container_unless_it_has_other_interfaces() -> None:
    agent = Agent()
    agent.refusals[AttachRequested] = "no"
    assert (agent.invoke()["code"], agent.events[-1]) == (100, ContainerGone("c1"))
    agent.interfaces["c1", "eth1"] = AttachmentRecord("", (), "/run/netns/c1", False, "attach", 0)
    agent.interfaces.pop(("c1", "eth0"), None)
    agent.invoke()
    assert not isinstance(agent.events[-1], ContainerGone)


@pytest.mark.parametrize("prev_result", ["text", {"dns": "text"}])
def test_invalid_prev_result_is_rejected_before_attaching(prev_result: object) -> None:
    agent = Agent()
    assert agent.invoke(prevResult=prev_result)["code"] == 7
    assert agent.events == []


def test_gc_continues_after_a_failed_detach() -> None:
    agent = Agent()
    record = AttachmentRecord("", (), "/run/netns/c1", False, "attach", 0)
    agent.interfaces = {("stuck", "eth0"): record, ("c2", "eth0"): record}
    assert agent.invoke("GC")["msg"] == "weave: it is busy"
    assert list(agent.interfaces) == [("stuck", "eth0")]


def test_gc_on_a_kubernetes_node_detaches_only_pods() -> None:
    agent = Agent(knows_pods=True)
    record = AttachmentRecord("", (), "/run/netns/c1", False, "attach", 0)
    agent.interfaces = {("c1", "eth0"): record, ("of-podman", "eth0"): record}
    agent.invoke("GC")
    assert list(agent.interfaces) == [("of-podman", "eth0")]


def test_podman_container_on_a_node_is_attached_without_a_pod_lookup() -> None:
    assert "ips" in Agent(knows_pods=True).invoke(arguments="IgnoreUnknown=1;K8S_POD_NAME=mine")


def test_add_with_a_new_netns_detaches_the_stale_interface_first() -> None:
    agent = Agent()
    agent.invoke()
    agent.events.clear()
    assert "ips" in agent.invoke(netns="/run/netns/new")
    assert agent.kinds() == ["DetachRequested", "AttachRequested c1"]


def test_del_of_the_last_interface_reports_the_container_as_gone() -> None:
    agent = Agent()
    agent.invoke()
    agent.interfaces["c1", "eth1"] = agent.interfaces["c1", "eth0"]
    agent.invoke("DEL")
    assert not isinstance(agent.events[-1], ContainerGone)
    del agent.interfaces["c1", "eth1"]
    agent.invoke("DEL")
    assert agent.events[-1] == ContainerGone("c1")


def test_second_network_adds_no_default_route_if_one_exists() -> None:
    agent = Agent()
    agent.routed = ("0.0.0.0/0",)
    assert agent.invoke()["routes"] == []


@pytest.mark.parametrize(("arguments", "is_delayed"), [("IP=10.32.0.2", False), ("", True), ("IP=", True)])
def test_del_skips_the_delayed_release_only_for_a_static_address(arguments: str, is_delayed: bool) -> None:
    agent = Agent()
    agent.invoke(arguments=arguments)
    agent.invoke("DEL", arguments=arguments)
    assert [event.is_ended for event in agent.events if isinstance(event, DetachRequested)] == [is_delayed]

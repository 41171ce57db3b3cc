"""Tests the CNI plugin's requests to the agent, their order, and its errors when they fail."""

import pytest

from core.events import AttachRequested, DetachRequested
from core.facts.types import AttachmentRecord
from tests.unit.adapters.agent.runtimes.cni.fake_agent import ARGUMENTS, POD, Agent


def test_a_pod_is_attached_with_its_labels() -> None:
    agent = Agent(knows_pods=True)
    assert agent.invoke()["ips"] == [{"address": "10.32.0.2/12", "interface": 1, "gateway": "10.32.0.1"}]
    assert agent.kinds() == ["AttachRequested weave:expose", "AttachRequested c1"]
    assert [event.workload for event in agent.events if isinstance(event, AttachRequested)] == [None, POD]


def test_add_for_an_unknown_pod_fails_with_try_again() -> None:
    agent = Agent(knows_pods=True)
    error = agent.invoke(arguments=ARGUMENTS.replace("web-0", "other"))
    assert (error["code"], error["msg"]) == (11, "weave: other is not known here")
    assert "AttachRequested c1" not in agent.kinds()


def test_pod_arguments_are_ignored_outside_kubernetes() -> None:
    agent = Agent()
    agent.invoke()
    assert agent.kinds() == ["AttachRequested weave:expose", "AttachRequested c1"]


@pytest.mark.parametrize("prev_result", ["text", {"dns": "text"}])
def test_invalid_prev_result_is_rejected_before_attaching(prev_result: object) -> None:
    agent = Agent()
    assert agent.invoke(prevResult=prev_result)["code"] == 7
    assert agent.events == []


def test_ignored_route_fields_are_logged_and_the_routes_are_added() -> None:
    agent, route = Agent(), {"dst": "192.0.2.0/24", "gw": "10.32.0.9"}
    assert agent.invoke(ipam={"routes": [route | {"table": 7, "mtu": 1200}]})["routes"] == [route]
    (line,) = agent.log
    assert "ignoring mtu, table in ipam.routes of the CNI network pods" in line


@pytest.mark.parametrize("routes", [None, [{"dst": "192.0.2.0/24", "gw": "10.32.0.9"}]])
def test_supported_route_fields_are_not_logged(routes: object) -> None:
    agent = Agent()
    assert "ips" in agent.invoke(ipam={"routes": routes})
    assert agent.log == []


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


@pytest.mark.parametrize(("arguments", "is_delayed"), [("IP=10.32.0.2", False), ("", True), ("IP=", True)])
def test_del_skips_the_delayed_release_only_for_a_static_address(arguments: str, is_delayed: bool) -> None:
    agent = Agent()
    agent.invoke(arguments=arguments)
    agent.invoke("DEL", arguments=arguments)
    assert [event.is_ended for event in agent.events if isinstance(event, DetachRequested)] == [is_delayed]

"""Tests how containers are attached and detached for a runtime, through the CNI plugin."""

import asyncio

import pytest

from adapters.agent.runtimes import connector
from core.events import AttachRequested, ContainerGone
from core.facts.types import AttachmentRecord
from tests.unit.adapters.agent.runtimes.cni.fake_agent import Agent


def test_host_is_exposed_once_and_before_the_first_pod() -> None:
    agent = Agent()
    for _ in range(2):
        asyncio.run(agent.connector.expose())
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

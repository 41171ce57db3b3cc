"""Tests that the pods of Weave Net stay blocked until they are protected, and that the last steps are retried."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.kubernetes.api_client import ApiError
from adapters.agent.migration.kubernetes import adoption, old_add_on
from adapters.agent.migration.kubernetes.adoption import Adoption
from adapters.agent.migration.kubernetes.state import NodeState, OldPod, load
from core.attach.address_conflicts import AddressConflicts
from core.effects import Refusal
from core.events import AttachRequested, ClusterNode, NodesListed, PoliciesListed, SetWorkload
from tests.support.problems import problem_text
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.http.route_requests import ScriptedRequests
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.migration.kubernetes.old_pods import INTERFACE
from tests.unit.adapters.agent.running_parts import running
from tests.unit.adapters.shared.failing_jobs import until
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import HIGH, config

POD = OldPod(INTERFACE, SetWorkload("abc123", "shop", "web", "uid-web"))


class Node:
    """A fake cluster and kernel, which record the steps that have succeeded. The first `failures` reports fail."""

    def __init__(self, directory: Path, state: NodeState, *replies: Refusal, is_node: bool = False) -> None:
        self.steps, self.failures, self.requests = list[str](), 0, ScriptedRequests(*replies)
        switch: Any = SimpleNamespace(state=state, cluster=self, kernel=SimpleNamespace(pods=self))
        self.host = Driven(config(datapath=True, is_node=is_node))
        replica, loop = self.host.book.replica, None
        self.part = Adoption(
            switch, host_settings(directory), replica, submit=self.requests.command, loop=loop, log=print
        )

    def exists(self, _interface: object) -> bool:
        return True

    def remove_ipsets(self) -> None:
        self.steps.append("remove ipsets")

    async def leave_peer_list(self, peer: str) -> None:
        self.steps.append(f"leave as {peer}")

    async def set_phase(self, phase: str) -> None:
        if self.failures:
            self.failures -= 1
            raise ApiError("the API server is down")
        self.steps.append(phase)


@pytest.fixture(autouse=True)
def no_delays_or_host_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(adoption, "QUIET_S", 0)
    monkeypatch.setattr(adoption, "pause", lambda _: asyncio.sleep(0))
    monkeypatch.setattr(old_add_on, "remove_files", lambda *_: None)


def test_pods_stay_blocked_until_their_labels_are_published_and_the_policies_are_known(tmp_path: Path) -> None:
    async def test() -> None:
        node = Node(tmp_path, NodeState("one", "a", pods=(POD,)), Refusal("the disk is full"))
        async with running(node.part):
            await until(lambda: "its pods are blocked: the API server has not listed" in problem_text(node.part))
        assert (node.requests.commands, node.steps) == ([POD.workload] * 2, ["leave as a"])

    run(test)


def test_restart_after_the_switch_repeats_only_the_cleanup_and_the_report(tmp_path: Path) -> None:
    node = Node(tmp_path, NodeState("one", "a", is_switched=True))
    node.failures = 2
    run(node.part.run)
    assert (node.steps, problem_text(node.part)) == (["leave as a", "remove ipsets", "done"], "")
    restarted = Node(tmp_path, load(tmp_path, "one"))
    run(restarted.part.run)
    assert restarted.steps == []


def test_a_pod_whose_address_was_taken_is_not_awaited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node(tmp_path, NodeState("one", "a", pods=(POD,)), is_node=True)
    host = node.host
    for event in (NodesListed("one", "a", 1, (ClusterNode("a", "uid-a", ()),), True), PoliciesListed((), (), True)):
        host.process(host.book.happens(event))
    host.send_request(
        lambda request: AttachRequested(request, "abc123", "eth0", INTERFACE.netns, ("10.2.0.7/24",), True)
    )
    monkeypatch.setattr(AddressConflicts, "rival", lambda *_: HIGH)
    host.book.replica.reconciler.dirty()
    host.settle()

    async def test() -> None:
        async with running(node.part):
            await until(lambda: bool(problem_text(node.part)))
        assert "the node's own address is not adopted" in problem_text(node.part), "that is checked after the pods"

    run(test)

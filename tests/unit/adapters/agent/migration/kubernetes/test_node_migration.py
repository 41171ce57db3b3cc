"""Tests the parts of a node's migration from Weave Net that need no kernel."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from adapters.agent.kubernetes.api_client import ApiClient
from adapters.agent.kubernetes.api_objects import MIGRATION_LABEL, node_of
from adapters.agent.migration.kubernetes import old_add_on, sandboxes, state
from adapters.agent.migration.kubernetes.remote_pods import RemotePods
from adapters.agent.migration.kubernetes.state import NodeState, OldPod
from adapters.agent.part import StartError
from adapters.shared.command_line import Failure
from adapters.shared.weave_net import firewall
from adapters.shared.weave_net.paths import node_state_file
from core.events import RemotePodsListed, SetWorkload
from core.membership.migration import OldInterface
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer

INTERFACE = OldInterface(7, "/var/run/netns/cni-1", "eth0", "02:00:00:00:00:07", ("10.32.0.7/12",))
LEASES = {"abc123": ["10.32.0.7/12"]}


def pod(name: str, address: str = "", phase: str = "Running", **spec: Any) -> dict[str, Any]:
    metadata = {"namespace": "shop", "name": name, "uid": f"uid-{name}", "labels": {"app": name}}
    return {"metadata": metadata, "spec": {"nodeName": "old", **spec}, "status": {"podIP": address, "phase": phase}}


@pytest.fixture
def cni_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    arguments = [["K8S_POD_NAMESPACE", "shop"], ["K8S_POD_NAME", "new"], ["K8S_POD_UID", "uid-new"]]
    file = tmp_path / "weave-abc123-eth0"
    file.write_text(json.dumps({"cniArgs": arguments}))
    monkeypatch.setattr(sandboxes, "node_path", lambda _: tmp_path)
    return file


@pytest.mark.usefixtures("cni_cache")
def test_a_pod_does_not_get_the_labels_of_the_previous_holder_of_its_address() -> None:
    (old_pod,) = sandboxes.identify([INTERFACE], LEASES, [pod("previous", "10.32.0.7"), pod("new")])
    assert old_pod == OldPod(INTERFACE, SetWorkload("abc123", "shop", "new", "uid-new", ("app=new",)))


@pytest.mark.usefixtures("cni_cache")
def test_pod_recreated_with_the_same_name_counts_as_deleted() -> None:
    successor = pod("new")
    successor["metadata"]["uid"] = "another"
    (old_pod,) = sandboxes.identify([INTERFACE], LEASES, [successor])
    assert (old_pod.is_deleted, old_pod.workload.labels) == (True, ())


def test_a_node_with_a_pod_that_cannot_be_adopted_is_refused(cni_cache: Path) -> None:
    with pytest.raises(Failure, match="shop/new has tc filters"):
        sandboxes.identify([replace(INTERFACE, is_filtered=True)], LEASES, [pod("new")])
    with pytest.raises(Failure, match=r"cannot tell which pod has 10\.32\.0\.7/12"):
        sandboxes.identify([INTERFACE], {}, [pod("new")])
    cni_cache.write_text("{")
    with pytest.raises(Failure, match="cannot tell which pod"):
        sandboxes.identify([INTERFACE], LEASES, [pod("new")])


def test_saved_node_state_is_loaded_only_for_the_same_migration(tmp_path: Path) -> None:
    assert state.load(tmp_path, "one") is None
    pods = (OldPod(INTERFACE, SetWorkload("abc123", "shop", "new", "uid-new", ("app=new",))),)
    saved = NodeState("one", "02:00:00:00:00:01", ((1, 5),), pods, is_gateway=True)
    saved.save(tmp_path)
    assert (state.load(tmp_path, "one"), state.load(tmp_path, "two")) == (saved, None)
    node_state_file(tmp_path).write_text("[]")
    with pytest.raises(StartError, match="cannot read"):
        state.load(tmp_path, "one")


def test_cni_plugin_of_weave_net_can_be_replaced_and_restored(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="CNI plugin is not in"):
        old_add_on.replace_plugin(tmp_path)
    (tmp_path / "weave-plugin-2.8.1").write_text("theirs")
    for name in ("weave-net", "weave-ipam"):
        (tmp_path / name).symlink_to("weave-plugin-2.8.1")
    old_add_on.replace_plugin(tmp_path)
    assert (tmp_path / "weave-net").read_bytes().startswith(b"\x7fELF")
    old_add_on.restore_plugin(tmp_path)
    assert (tmp_path / "weave-net").read_text() == "theirs"


@pytest.mark.parametrize(("phase", "is_dialled"), [("pending", False), ("requested", False), ("switching", True)])
def test_nodes_on_weave_net_are_not_dialled(phase: str, is_dialled: bool) -> None:
    metadata = {"name": "n", "uid": "u", "labels": {MIGRATION_LABEL: phase}}
    node = node_of({"metadata": metadata, "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}})
    assert node is not None
    assert bool(node.about.addresses) == is_dialled


def test_the_final_drop_rule_is_removed_only_together_with_weave_npc() -> None:
    def deleted(*lines: str) -> list[str]:
        commands = firewall.removals("\n".join(("*filter", *lines)), bridge="weave", docker_bridge="docker0", port=6783)
        return [args[-1] for args in commands if args[2] == "-D"]

    drop = "-A FORWARD -o weave -j DROP"
    assert deleted(drop) == []
    assert deleted(":WEAVE-NPC - [0:0]", "-A FORWARD -o weave -j WEAVE-NPC", drop) == ["WEAVE-NPC", "DROP"]


def test_remote_pod_watch_tracks_an_address_that_is_reused_by_another_pod() -> None:
    async def scenario() -> None:
        events = asyncio.Queue[RemotePodsListed]()
        first, second = pod("first", "10.32.0.7"), pod("second", "10.32.0.7")
        first["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
        ignored = [pod("host", "192.0.2.1", hostNetwork=True), pod("here", "10.32.0.8", nodeName="here")]
        ignored += [pod("exited", "10.32.0.9", "Succeeded"), pod("malformed", "10.32")]

        async def identity() -> str:
            return "cluster"

        async def changes() -> tuple[list[str], tuple[str, ...]]:
            while not ((event := await events.get()).pods or event.removed):
                pass
            return [f"{remote_pod.address} {remote_pod.labels[0]}" for remote_pod in event.pods], event.removed

        async with FakeApiServer() as server, asyncio.timeout(UNIT_TIMEOUT_S):
            server.lists["pods"] = {"metadata": {"resourceVersion": "1"}, "items": [first, *ignored]}
            client = ApiClient(server.access)
            part = RemotePods(client, "here", events.put_nowait, cluster=identity, is_finished=bool, listed=[])
            task = asyncio.create_task(part.run())
            assert await changes() == (["10.32.0.7 app=first"], ())
            for version, (kind, item, expected) in enumerate(
                (
                    ("ADDED", second, (["10.32.0.7 app=second"], ())),
                    ("DELETED", first, (["10.32.0.7 app=second"], ())),
                    ("DELETED", second, ([], ("10.32.0.7",))),
                ),
                start=2,
            ):
                changed = {**item, "metadata": {**item["metadata"], "resourceVersion": str(version)}}
                await server.send_events("pods", {"type": kind, "object": changed})
                assert await changes() == expected
            task.cancel()
            await part.close()

    asyncio.run(scenario())

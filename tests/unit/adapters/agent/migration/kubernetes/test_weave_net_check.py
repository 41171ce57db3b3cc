"""An agent does not start in a cluster that runs Weave Net, unless a migration is in progress."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.migration.kubernetes import old_add_on
from adapters.agent.migration.kubernetes.switch import await_switch
from adapters.agent.part import StartError
from adapters.agent.runtimes.cni.install import READY
from adapters.shared.options.settings import parse
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer, fixed_response

ADVICE = r"kubectl -n kube-system rollout undo daemonset/weave-net.*migrate\.py"
ROUTER, AGENT = {"command": ["/home/weave/launch.sh"]}, {"args": ["agent", "--kubernetes"]}


def start(directory: Path, *, has_router_port: bool = False) -> None:
    settings = parse(("--name=02:00:00:00:00:01", "--node=b", f"--kubeconfig={directory / 'kubeconfig'}"), {})
    kernel: Any = SimpleNamespace(pods=SimpleNamespace(has_router_port=lambda: has_router_port))
    await_switch(replace(settings, data=directory, runtime=directory), kernel, lambda: None)


def start_on_new_node(directory: Path, container: dict[str, Any], **metadata: str) -> None:
    """Start the first agent of a node, in a cluster that has run Weave Net and has a pod with this container."""

    async def run() -> None:
        async with FakeApiServer() as server:
            entries = {
                "context": {"cluster": "c", "user": "c"},
                "cluster": {"server": server.url},
                "user": {"token": "t"},
            }
            kubeconfig = {f"{kind}s": [{"name": "c", kind: entry}] for kind, entry in entries.items()}
            (directory / "kubeconfig").write_text(json.dumps({"current-context": "c", **kubeconfig}))
            server.config_map = {"metadata": {"annotations": {"kube-peers.weave.works/peers": "{}"}}}
            about = {"name": "weave-net-1", "labels": {"name": "weave-net"}, **metadata}
            server.lists["pods"]["items"] = [{"metadata": about, "spec": {"containers": [container]}}]
            server.overrides.append(fixed_response(b"{}", 503))
            await asyncio.to_thread(start, directory)

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("WEAVE_DAEMONSET", "kube-system/weave-net")
        asyncio.run(run())


def test_agent_refuses_a_node_with_weave_nets_devices_and_writes_nothing(tmp_path: Path) -> None:
    with pytest.raises(StartError, match=ADVICE):
        start(tmp_path, has_router_port=True)
    assert not list(tmp_path.iterdir())


def test_node_that_weavenet_already_serves_keeps_its_agent_despite_leftover_devices(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail() -> None:
        raise OSError("this test removes nothing")

    monkeypatch.setattr(old_add_on, "find_router", fail)
    (tmp_path / READY).touch()
    start(tmp_path, has_router_port=True)
    assert "cannot remove all of Weave Net: this test removes nothing" in capsys.readouterr().err


def test_agent_refuses_a_new_node_while_other_nodes_run_weave_net(tmp_path: Path) -> None:
    with pytest.raises(StartError, match=f"weave-net-1 runs Weave Net.*{ADVICE}"):
        start_on_new_node(tmp_path, ROUTER)


def test_agent_starts_on_a_new_node_once_weave_nets_pods_are_deleted(tmp_path: Path) -> None:
    start_on_new_node(tmp_path, AGENT)
    start_on_new_node(tmp_path, ROUTER, deletionTimestamp="2026-01-01T00:00:00Z")

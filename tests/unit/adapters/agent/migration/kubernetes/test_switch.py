"""Tests how the agent of a node resumes from its saved migration state."""

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.kubernetes.api_credentials import ApiAccess
from adapters.agent.migration.kubernetes import old_add_on, state, switch
from adapters.agent.migration.kubernetes.state import NodeState, OldPod
from adapters.agent.migration.kubernetes.switch import Switch, await_switch
from adapters.shared.options.settings import Settings
from adapters.shared.weave_net.paths import migration_directory
from core.events import SetWorkload
from core.types import address_of
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.migration.kubernetes.old_pods import INTERFACE

PEER, RANGES = "4a:d9:88:27:5a:6a", ((address_of("10.32.0.0"), address_of("10.40.0.0")),)
POD = OldPod(INTERFACE, SetWorkload("abc123", "shop", "web", "uid-web"))


class Pods:
    """The node's interfaces and its router, which record each change in `steps`."""

    def __init__(self, *, has_router_port: bool) -> None:
        self.steps = list[str]()
        self.has_router_port = lambda: has_router_port

    def __getattr__(self, step: str) -> Callable[..., None]:
        return lambda *_: self.steps.append(step)


def restart(
    directory: Path, monkeypatch: pytest.MonkeyPatch, saved: NodeState, migration: str
) -> tuple[Settings, Switch | None, list[str]]:
    pods = Pods(has_router_port=not saved.is_switched)
    saved.save(directory)
    monkeypatch.setenv(state.VARIABLE, migration)
    monkeypatch.setattr(switch, "load_api_access", lambda *_: ApiAccess("http://127.0.0.1:1"))
    monkeypatch.setattr(switch, "firewall", pods)
    monkeypatch.setattr(old_add_on, "find_router", lambda: pods)
    kernel: Any = SimpleNamespace(pods=pods, unblock_router=pods.unblock)
    return (*await_switch(host_settings(directory, "--node=old"), kernel, print), pods.steps)


def test_interrupted_switch_blocks_all_pods_before_it_stops_the_router(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    *_, steps = restart(tmp_path, monkeypatch, NodeState("one", PEER, RANGES, (POD, POD)), "one")
    assert steps == ["mark_exposed", "mark", "mark", "hold", "hold", "stop", "unblock", "remove_router_devices"]


def test_switched_node_continues_as_the_routers_peer_with_its_ranges(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings, _, steps = restart(tmp_path, monkeypatch, NodeState("one", PEER, RANGES, is_switched=True), "one")
    assert (settings.config.peer, settings.config.seed.inherited, steps) == (PEER, RANGES, [])


def test_state_is_removed_once_the_clusters_migration_is_over(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _, result, _ = restart(tmp_path, monkeypatch, NodeState("one", PEER, is_switched=True, is_reported=True), "")
    assert (result, migration_directory(tmp_path).exists()) == (None, False)

"""Tests when the agent cleans up its Kubernetes node on uninstall, and that it leaves nothing behind."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest

from adapters.agent.kubernetes import uninstall
from adapters.agent.kubernetes.api_client import ApiClient
from adapters.agent.kubernetes.uninstall import MARK, VARIABLE, Removal, empty, is_final_deletion, is_removed
from core.membership import kubernetes_removal
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer, fixed_response

DAEMON_SET = {"name": "weave-net", "uid": "1"}


@pytest.mark.parametrize(
    ("kind", "metadata", "expected"),
    [
        ("ADDED", DAEMON_SET, False),
        ("MODIFIED", DAEMON_SET, False),
        ("DELETED", DAEMON_SET, True),
        # `kubectl delete --cascade=foreground` deletes the pods first.
        (
            "MODIFIED",
            {**DAEMON_SET, "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["foregroundDeletion"]},
            True,
        ),
        # `--cascade=orphan` keeps the pods.
        ("MODIFIED", {**DAEMON_SET, "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["orphan"]}, False),
        ("DELETED", {**DAEMON_SET, "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["orphan"]}, False),
    ],
)
def test_daemon_set_deletion_is_final_unless_its_pods_are_orphaned(
    kind: str, metadata: dict[str, object], expected: bool
) -> None:
    assert is_final_deletion(kind, {"metadata": metadata}) == expected


def test_an_agent_without_a_daemon_set_never_cleans_its_host(tmp_path: Path) -> None:
    (tmp_path / MARK).touch()
    assert not is_removed({"WEAVE_RUNTIME_DIR": str(tmp_path)})
    assert is_removed({"WEAVE_RUNTIME_DIR": str(tmp_path), VARIABLE: "kube-system/weave-net"})


def test_emptying_a_directory_does_not_follow_symlinks(tmp_path: Path) -> None:
    elsewhere, data = tmp_path / "elsewhere", tmp_path / "data"
    (data / "shim").mkdir(parents=True)
    (data / "shim" / "file").touch()
    elsewhere.mkdir()
    (elsewhere / "file").touch()
    (data / "link").symlink_to(elsewhere)
    empty(data)
    assert not list(data.iterdir())
    assert (elsewhere / "file").exists()


def is_cleaned_after(directory: Path, status: int, config_map: Sequence[str], *, reappears: bool = False) -> bool:
    """Stop an agent whose DaemonSet is being deleted, after these events of the ConfigMap."""
    env = {"WEAVE_RUNTIME_DIR": str(directory), VARIABLE: "kube-system/weave-net"}

    async def run() -> None:
        async with FakeApiServer() as server:
            terminating = {**DAEMON_SET, "deletionTimestamp": "2026-01-01T00:00:00Z"}
            server.lists["daemonsets"]["items"] = [{"metadata": terminating}]
            removal = Removal(ApiClient(server.access), env, lambda *_: None)
            running = asyncio.create_task(removal.run())
            await server.wait_for_watch("daemonsets")
            if config_map:
                await server.wait_for_watch("configmaps")
            running.cancel()
            server.overrides.extend([fixed_response(b"{}", status)] * 1_000)
            marker = {"metadata": {"name": "weavenet-installed", "uid": "2"}}
            await server.send_events("configmaps", *({"type": kind, "object": marker} for kind in config_map))
            if reappears:
                await server.send_events("daemonsets", {"type": "ADDED", "object": {"metadata": DAEMON_SET}})
            await removal.close()

    asyncio.run(run())
    return is_removed(env)


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uninstall, "ASK_S", 0.2)
    monkeypatch.setattr(uninstall, "PAUSE_S", 0.05)


@pytest.mark.parametrize(("status", "is_cleaned"), [(401, True), (403, True), (200, False), (503, False)])
def test_node_is_cleaned_only_if_access_is_revoked(tmp_path: Path, status: int, is_cleaned: bool) -> None:
    assert is_cleaned_after(tmp_path, status, ["DELETED"]) == is_cleaned


def test_node_is_kept_if_a_daemon_set_reappears(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uninstall, "ASK_S", 20.0)
    assert not is_cleaned_after(tmp_path, 401, ["DELETED"], reappears=True)


@pytest.mark.parametrize("events", [[], ["MODIFIED"], ["DELETED", "ADDED"]])
def test_node_is_kept_if_only_the_objects_of_weave_nets_manifest_are_deleted(tmp_path: Path, events: list[str]) -> None:
    assert not is_cleaned_after(tmp_path, 401, events)


def test_node_is_kept_if_the_config_map_was_deleted_long_before(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kubernetes_removal, "TOGETHER_S", 0.0)
    assert not is_cleaned_after(tmp_path, 401, ["DELETED"])

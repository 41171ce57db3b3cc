"""Cleans up a node when weavenet is removed from the cluster.

`core.membership.kubernetes_removal` decides whether an exiting agent does so, from the evidence that is gathered here.

`kubectl replace --force` deletes and recreates all of them, which invalidates the agent's token and so looks like a
removal. The agent therefore keeps watching until it exits. An established watch keeps working without permissions, so
the agent sees the new DaemonSet and skips the cleanup.
"""

import asyncio
import contextlib
import shutil
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from adapters.agent.kubernetes.api_client import DENIED_STATUSES, ApiClient, ApiError, Json, metadata_of
from adapters.agent.kubernetes.node_plugins import plugin_directories
from adapters.agent.kubernetes.watcher import Watcher
from adapters.agent.part import AgentPart
from adapters.agent.runtimes.cni.install import NETWORKS, InstallError, remove_network, remove_plugin
from adapters.shared.options.settings import runtime_directory
from core.log_level import LogLevel, WriteLog
from core.membership.kubernetes_removal import INSTALLED, deletes_pods, why_kept

VARIABLE = "WEAVE_DAEMONSET"
"""Names the agent's DaemonSet, as `kube-system/weave-net`. Without it no node is cleaned."""
MARK = "weave.removed"
ASK_S = 20.0
"""How long an exiting agent checks its permissions. Kubelet kills it after 30 s, and the cleanup needs time, too."""
REFUSED_S = 10.0
"""After this long without permissions or a new DaemonSet, the manifest counts as deleted rather than replaced."""
ANSWER_S, PAUSE_S = 3.0, 0.5


class Removal(AgentPart):
    """Decides whether to clean up the node when its agent exits; `is_removed` has the result."""

    def __init__(self, client: ApiClient, env: Mapping[str, str], log: WriteLog) -> None:
        """`log` logs a message, given its level and text."""
        self._client = client
        self._mark = _mark(env)
        self._log = log
        namespace, _, self._name = env.get(VARIABLE, "").partition("/")
        self._where = f"/apis/apps/v1/namespaces/{namespace}/daemonsets", f"metadata.name={self._name}"
        self._config_map = f"/api/v1/namespaces/{namespace}/configmaps", f"metadata.name={INSTALLED}"
        self._is_deleted = False
        self._uninstalled_s: float | None = None
        """When the ConfigMap was deleted, on the monotonic clock."""
        self._following: list[asyncio.Task[None]] = []

    async def run(self) -> None:
        """Watch the DaemonSet and the ConfigMap. The watches continue until `close`, even if this is cancelled."""
        if not self._name:
            return
        self._mark.unlink(missing_ok=True)
        # Other alarms report an unreachable server.
        watch = partial(Watcher, self._client, on_error=lambda _: None)
        watchers = (
            watch(*self._where, listed=self._listed, changed=self._changed),
            watch(*self._config_map, listed=self._config_map_listed, changed=self._config_map_changed),
        )
        self._following = [asyncio.create_task(watcher.run()) for watcher in watchers]
        for ended in asyncio.as_completed(self._following):
            await ended

    async def close(self, *, is_final: bool = False) -> None:
        """Decide whether the agent was removed, and stop watching."""
        if self._is_deleted and (why := await self._why_kept()):
            self._log(
                LogLevel.WARNING,
                f"DaemonSet {self._name} was deleted, but {why}, so this node is not cleaned and its pods keep their "
                "addresses. Apply weavenet's manifest to start the agents again",
            )
        elif self._is_deleted:
            self._log(LogLevel.INFO, "weavenet was removed from the cluster: cleaning this node")
            self._mark.touch()
        for task in self._following:
            task.cancel()
        await asyncio.gather(*self._following, return_exceptions=True)
        await self._client.close()

    async def _why_kept(self) -> str:
        """Return why the deletion of the DaemonSet does not count as a removal; empty if it does."""
        has_lost = await self._has_lost_permissions()
        return why_kept(has_lost_permissions=has_lost, config_map_deleted_s=self._uninstalled_s, now_s=time.monotonic())

    async def _has_lost_permissions(self) -> bool:
        """Return whether the agent's permissions stay revoked and no new DaemonSet appears."""
        begun_s = allowed_s = time.monotonic()
        is_refused = False
        while self._is_deleted and time.monotonic() < min(begun_s + ASK_S, allowed_s + REFUSED_S):
            is_refused = await self._is_refused()
            await asyncio.sleep(PAUSE_S)
            allowed_s = allowed_s if is_refused else time.monotonic()
        return is_refused and self._is_deleted

    async def _is_refused(self) -> bool:
        try:
            async with asyncio.timeout(ANSWER_S):
                items, _ = await self._client.items(*self._where)
        except (ApiError, TimeoutError) as error:
            return isinstance(error, ApiError) and error.status in DENIED_STATUSES
        self._listed(items, 0)
        return False

    def _config_map_listed(self, items: Sequence[Json], _version: int) -> None:
        if items:
            self._uninstalled_s = None

    def _config_map_changed(self, kind: str, _item: Json, _version: int) -> None:
        self._uninstalled_s = time.monotonic() if kind == "DELETED" else None

    def _listed(self, items: Sequence[Json], version: int) -> None:
        # An empty list proves nothing: a DaemonSet of that name may never have existed.
        for item in items:
            self._changed("ADDED", item, version)

    def _changed(self, kind: str, item: Json, _version: int) -> None:
        self._is_deleted = is_final_deletion(kind, item)


def is_final_deletion(kind: str, daemon_set: Json) -> bool:
    """Return whether an event deletes a DaemonSet together with its pods."""
    about = metadata_of(daemon_set)
    is_terminating, finalizers = bool(about.get("deletionTimestamp")), about.get("finalizers") or ()
    return deletes_pods(kind, is_terminating=is_terminating, finalizers=finalizers)


def is_removed(env: Mapping[str, str]) -> bool:
    """Return whether the exiting agent was removed from the cluster."""
    return bool(env.get(VARIABLE)) and _mark(env).exists()


def remove_runtime_config(env: Mapping[str, str]) -> None:
    """Remove the network from the container runtime. This comes first, so that no further pod is attached."""
    with contextlib.suppress(InstallError):
        remove_network(Path(NETWORKS))
    for directory in plugin_directories(env):
        # The plugin was never installed in a read-only directory.
        with contextlib.suppress(InstallError):
            remove_plugin(directory)


def empty(*directories: Path) -> None:
    """Empty the agent's directories, which are mounted from the node. Raises: OSError."""
    for path in (path for directory in directories for path in directory.iterdir()):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()


def _mark(env: Mapping[str, str]) -> Path:
    return runtime_directory(env) / MARK

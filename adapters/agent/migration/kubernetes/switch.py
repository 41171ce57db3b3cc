"""Switches a Kubernetes node from Weave Net to weavenet, before the node's agent starts.

The agent's startup waits here until the operator requests the migration of this node. The steps are then:

1. Check that the agent is configured like Weave Net's router (its daemon). On the first node, also connect the
   migration gateway, an extra router that forwards traffic between migrated and unmigrated nodes.
2. Replace Weave Net's CNI plugin with ours, and find out which pod each interface belongs to.
3. Block the router's control port, so that the router's address ranges can no longer change, and read those ranges.
4. Relabel the node, so that Kubernetes deletes the router's pod, and save the migration state (`state.py`).
5. Block the pods' traffic, stop the router, and let the agent start. `adoption.py` unblocks the pods.

A failure or a crash before the state is saved returns the node to Weave Net. Once the state is saved, there is no
rollback: each start of the agent repeats step 5 until the switch is complete.
"""

import asyncio
import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from adapters.agent.kubernetes.api_client import ApiClient, ApiError, Json, pause
from adapters.agent.kubernetes.api_credentials import load_api_access
from adapters.agent.kubernetes.api_objects import PENDING, REQUESTED
from adapters.agent.kubernetes.node_agent import PODS
from adapters.agent.migration.gateway import gateway_netns
from adapters.agent.migration.kubernetes import old_add_on, sandboxes, state
from adapters.agent.migration.kubernetes.cluster import SWITCHING, Cluster, Role
from adapters.agent.migration.kubernetes.kernel import Kernel
from adapters.agent.migration.kubernetes.old_add_on import Router
from adapters.agent.migration.kubernetes.state import NodeState, OldPod
from adapters.agent.migration.kubernetes.weave_net_check import refuse_weave_net
from adapters.agent.part import StartError
from adapters.agent.runtimes.cni.install import InstallError, plugin_directory
from adapters.shared.command_line import Failure
from adapters.shared.options.kubernetes import KubernetesOptions
from adapters.shared.options.settings import Settings
from adapters.shared.options.values import MTU_MAX
from adapters.shared.weave_net import firewall, preflight
from adapters.shared.weave_net.api import RouterApi, RouterError
from adapters.shared.weave_net.paths import gateway_socket, migration_directory
from adapters.shared.weave_net.report import OldReport
from core.config import WEAVE_NET, SeedMode
from core.log_level import LogLevel
from core.types import PeerName

RETRY_S, POLL_S = 2.0, 0.2
GATEWAY_S = 120.0
"""For the gateway's pod to start and connect."""
CNI_S = 15.0
"""For CNI requests that are in progress."""
DELETION_S = 20.0
"""For the deletion of Weave Net's pod. Its peers close a connection that has been blocked for 30 to 60 s."""
KUBELET_S = 2.0
"""For kubelet to learn of the deletion. Until then it would restart a router that exits."""
ERRORS = (Failure, RouterError, ApiError, InstallError, OSError)

Outcome = tuple[NodeState, list[Json]]
"""As in `Switch`."""


@dataclass(frozen=True, slots=True)
class Switch:
    """The result for the parts of the agent."""

    state: NodeState
    kernel: Kernel
    cluster: Cluster
    pods: list[Json]
    """All pods of the cluster, if they were listed just now."""


def await_switch(settings: Settings, kernel: Kernel, preload: Callable[[], None]) -> tuple[Settings, Switch | None]:
    """Wait until the agent may start; return its settings, and None unless its cluster is being migrated.

    `preload` is called shortly before traffic pauses. Call this before the event loop starts. Raises: StartError.
    """
    options, migration = settings.of(KubernetesOptions), os.environ.get(state.VARIABLE, "")
    if options is None:
        return settings, None
    saved = state.load(settings.data, migration)
    if saved.is_switched if saved else not migration:
        _check_weave_net_is_gone(settings, options, kernel, is_migrating=bool(migration))
    if saved is None and not migration:
        return settings, None
    if saved is not None and saved.is_reported and not migration:
        shutil.rmtree(migration_directory(settings.data), ignore_errors=True)
        return replace(settings, config=replace(settings.config, runs_gateway=False)), None
    access, pods = load_api_access(options, os.environ), list[Json]()
    try:
        if saved is None:
            node = _Node(settings, kernel, Cluster(ApiClient(access), options.node), preload)
            saved, pods = asyncio.run(node.leave(migration))
        if not saved.is_switched:
            _stop_router(settings, kernel, saved)
    except ERRORS as error:
        raise StartError(f"cannot complete the switch from Weave Net: {error}") from error
    except asyncio.CancelledError:
        raise StartError("stopped before this node was migrated") from None
    switch = Switch(saved, kernel, Cluster(ApiClient(access), options.node), pods)
    runs_gateway = saved.is_gateway and gateway_socket(settings.data).parent.exists()
    peer, seed = PeerName(saved.peer or settings.config.peer), SeedMode("seed", (WEAVE_NET,), 0, saved.ranges)
    config = replace(settings.config, peer=peer, seed=seed, runs_gateway=runs_gateway)
    return replace(settings, config=config, is_name_explicit=settings.is_name_explicit or bool(saved.peer)), switch


def _check_weave_net_is_gone(
    settings: Settings, options: KubernetesOptions, kernel: Kernel, *, is_migrating: bool
) -> None:
    """Refuse to start beside Weave Net, unless it has only intruded on a node that is ours. Raises: StartError."""
    config = settings.config
    try:
        has_router_port = kernel.pods.has_router_port()
    except OSError as error:
        raise StartError(f"cannot check whether this node runs Weave Net: {error}") from error
    if not is_migrating:
        refuse_weave_net(settings, options, has_router_port=has_router_port)
    if not has_router_port:
        return
    _log("Weave Net has run on this node again: removing it. Recreate any pods that it has attached", LogLevel.WARNING)
    try:
        if (router := old_add_on.find_router()) is not None:
            router.stop()
        firewall.remove_rules(bridge=config.bridge, docker_bridge=settings.dns_server.docker_bridge, port=config.port)
        kernel.pods.remove_router_devices(config.port)
        kernel.pods.remove_ipsets()
        old_add_on.remove_files(plugin_directory(os.environ), settings.data)
    except ERRORS as error:
        # The node's pods need their agent regardless.
        _log(f"cannot remove all of Weave Net: {error}; reboot this node", LogLevel.WARNING)


def _stop_router(settings: Settings, kernel: Kernel, saved: NodeState) -> None:
    """Traffic pauses from here on. Raises: Failure, OSError."""
    config, router = settings.config, old_add_on.find_router()
    if kernel.pods.has_router_port():
        kernel.pods.mark_exposed(config.bridge)
    for pod in saved.pods:
        kernel.pods.mark(pod.interface, pod.workload.container)
    for pod in saved.pods:
        kernel.pods.hold(pod.interface)
    _log(f"stopping Weave Net, and adopting {len(saved.pods)} pods")
    if router is not None:
        router.stop()
    kernel.unblock_router()
    if kernel.pods.has_router_port():
        kernel.pods.remove_router_devices(config.port)


class _Node:
    """The steps that can be undone."""

    def __init__(self, settings: Settings, kernel: Kernel, cluster: Cluster, preload: Callable[[], None]) -> None:
        self._config, self._data = settings.config, settings.data
        self._kernel = kernel
        self._cluster = cluster
        self._preload = preload
        self._plugins = plugin_directory(os.environ)

    async def leave(self, migration: str) -> Outcome:
        """Return once the state is saved. Raises: OSError, CancelledError on SIGTERM."""
        task = asyncio.current_task()
        assert task is not None, "this is a coroutine"
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        _log("the cluster is being migrated from Weave Net; waiting for this node's turn")
        try:
            return await self._serve_requests(migration)
        except asyncio.CancelledError:
            self._undo()
            raise
        finally:
            await self._cluster.client.close()

    async def _serve_requests(self, migration: str) -> Outcome:
        failure = ""
        while True:
            self._undo()
            try:
                if failure:
                    await self._cluster.set_phase(PENDING, failure)
                    failure = ""
                role = await self._cluster.await_request()
            except ApiError as error:
                _log(f"a request to the API server has failed: {error}", LogLevel.WARNING)
                await pause(RETRY_S)
                continue
            try:
                return await self._attempt(migration, role)
            except ERRORS as error:
                failure = str(error)
                _log(f"this node remains on Weave Net: {failure}", LogLevel.WARNING)

    def _undo(self) -> None:
        self._kernel.unblock_router()
        old_add_on.restore_plugin(self._plugins)
        self._kernel.uplink.remove()

    async def _attempt(self, migration: str, role: Role) -> Outcome:
        """Raises: one of `ERRORS`."""
        if not role.phase and not self._kernel.pods.has_router_port():
            outcome: Outcome = NodeState(migration, is_switched=True, is_reported=True), []
        elif role.phase == REQUESTED:
            outcome = await self._take_over(migration, is_gateway=role.is_gateway)
        else:
            raise Failure("an earlier attempt was interrupted, or the Node has lost its label")
        if not role.is_gateway:
            # A failed attempt may have left it, and the agent would mistake this node for the gateway's.
            shutil.rmtree(gateway_socket(self._data).parent, ignore_errors=True)
        preflight.set_earlier_trial_aside(self._data)
        outcome[0].save(self._data)
        return outcome

    async def _take_over(self, migration: str, *, is_gateway: bool) -> Outcome:
        router = old_add_on.find_router()
        if router is None or not await self._cluster.has_old_pod():
            raise Failure("Weave Net's router is not running on this node; see the log of its pod")
        before = router.api.report()
        self._check(router, before)
        if is_gateway:
            await _retry(lambda: self._connect_gateway(router, before), GATEWAY_S)
        else:
            preflight.check_first_host(before, "check the pod of the DaemonSet weave-net-gateway, and its node")
        self._preload()
        old_add_on.replace_plugin(self._plugins)
        await _retry(self._check_plugin_idle, CNI_S)
        items, _ = await self._cluster.client.items(PODS)
        pods = await _retry(lambda: self._identify(router, items), CNI_S)
        firewall.block(before.port)
        await asyncio.sleep(firewall.DRAIN_S)
        report = router.api.report()
        try:
            async with asyncio.timeout(DELETION_S):
                await self._cluster.set_phase(SWITCHING)
                await self._cluster.await_old_pod_deletion()
        except TimeoutError:
            raise Failure(f"Weave Net's pod was not deleted within {DELETION_S:g} s; check the control plane") from None
        await asyncio.sleep(KUBELET_S)
        return NodeState(migration, report.name, report.ranges, pods, is_gateway), items

    def _check(self, router: Router, report: OldReport) -> None:
        """Refuse unless the agent is configured like the router. Raises: Failure, OSError."""
        config = self._config
        router.options.check(allowed="expect-npc")
        preflight.check_connections(report)
        if not report.has_ring:
            raise Failure("Weave Net has not divided its address range yet")
        for what, theirs, ours in (
            ("IPALLOC_RANGE", report.universe, str(config.universe)),
            ("WEAVE_MTU", min(self._kernel.pods.bridge_mtu(config.bridge), MTU_MAX), config.mtu),
            ("encryption", _on_or_off(report.is_encrypted), _on_or_off(config.has_password)),
            ("the port", report.port, config.port),
        ):
            if theirs != ours:
                raise Failure(
                    f"{what} is {theirs} in Weave Net, but {ours} in the DaemonSet weave-net; change the latter"
                )

    def _connect_gateway(self, router: Router, before: OldReport) -> None:
        api = RouterApi(f"unix://{gateway_socket(self._data)}")
        try:
            self._kernel.uplink.ensure(gateway_netns(api), self._config.bridge)
        except OSError as error:
            raise Failure(f"cannot connect the gateway: {error}; see the pod of DaemonSet weave-net-gateway") from error
        current, seen = router.api.report(), api.report()
        if why := preflight.gateway_obstacle(seen, before):
            raise Failure(why)
        if difference := preflight.ring_difference(seen, current):
            raise preflight.divided_twice(difference)

    def _check_plugin_idle(self) -> None:
        if old_add_on.is_plugin_running(self._plugins):
            raise Failure("Weave Net's CNI plugin is still serving a request")

    def _identify(self, router: Router, items: Sequence[Json]) -> tuple[OldPod, ...]:
        return sandboxes.identify(self._kernel.pods.find_interfaces(self._config.bridge), router.api.leases(), items)


async def _retry[T](action: Callable[[], T], timeout_s: float) -> T:
    """Repeat an action until it succeeds, or raise its last error."""
    until_s = time.monotonic() + timeout_s
    while True:
        try:
            return action()
        except Failure, RouterError:
            if time.monotonic() > until_s:
                raise
        await asyncio.sleep(POLL_S)


def _on_or_off(is_on: bool) -> str:
    return "on" if is_on else "off"


def _log(text: str, level: LogLevel = LogLevel.INFO) -> None:
    print(f"{level}: {text}", file=sys.stderr, flush=True)

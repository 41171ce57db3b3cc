"""Takes over the running pods of a node that is being migrated from Weave Net, and unblocks their traffic.

This is the second half of a node's migration. The first half (`switch.py`) has blocked the pods' traffic, stopped Weave
Net and let the agent start. The agent then finds the pods' interfaces in the kernel and adopts them
(`core/attach/orphans.py`). This module waits until the kernel enforces the cluster's network policies for these pods,
unblocks them, removes what Weave Net has left behind, and reports the node as migrated.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace

from adapters.agent.kubernetes.api_client import ApiError, pause
from adapters.agent.kubernetes.node_agent import SubmitCommand
from adapters.agent.loop import Loop
from adapters.agent.migration.kubernetes import old_add_on
from adapters.agent.migration.kubernetes.cluster import DONE
from adapters.agent.migration.kubernetes.state import NodeState
from adapters.agent.migration.kubernetes.switch import Switch
from adapters.agent.part import AgentPart
from adapters.agent.runtimes.cni.install import InstallError, plugin_directory
from adapters.shared.command_line import Failure
from adapters.shared.options.settings import Settings
from adapters.shared.weave_net import firewall
from core.effects import Refusal
from core.events import ContainerGone
from core.facts.keys import node_key
from core.facts.types import NodeRecord
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.kernel.plan import EXPOSED
from core.log_level import LogLevel, WriteLog
from core.replica import Replica

POLL_S, RETRY_S = 0.02, 1.0
QUIET_S = 10.0
"""A switch that takes longer raises an alarm."""


class Adoption(AgentPart):
    """Releases the pods, removes what Weave Net has left, and reports the node as migrated."""

    def __init__(
        self,
        switch: Switch,
        settings: Settings,
        replica: Replica,
        *,
        submit: SubmitCommand,
        loop: Loop,
        log: WriteLog,
    ) -> None:
        self._state = switch.state
        self._settings = settings
        self._replica = replica
        self._cluster = switch.cluster
        self._kernel = switch.kernel
        self._submit = submit
        self._loop = loop
        self._log = log
        self._started_s = time.monotonic()
        self._obstacle = ""

    def problems(self) -> Iterator[ReportedProblem]:
        """Report a switch that is stuck."""
        if self._obstacle and time.monotonic() >= self._started_s + QUIET_S:
            blocked = "" if self._state.is_switched else ", and its pods are blocked"
            message = f"this node's migration from Weave Net is incomplete{blocked}: {self._obstacle}"
            yield alarm(Problem.MIGRATION, message)

    async def run(self) -> None:
        """Run the remaining steps."""
        if self._state.is_reported:
            return
        async with asyncio.TaskGroup() as group:
            if not self._state.is_switched:
                group.create_task(self._adopt())
            group.create_task(self._persist(lambda: self._cluster.leave_peer_list(self._state.peer)))
        await self._persist(lambda: asyncio.to_thread(self._clean))
        await self._persist(self._report_done)

    async def close(self, *, is_final: bool = False) -> None:
        """Close the connection to the API server."""
        await self._cluster.client.close()

    async def _adopt(self) -> None:
        pods = self._state.pods
        await self._persist(self._publish_labels)
        while obstacle := self._why_unprotected():
            self._obstacle = obstacle
            await asyncio.sleep(POLL_S if time.monotonic() < self._started_s + QUIET_S else RETRY_S)
        # It writes to eBPF maps that the driver changes too.
        await self._persist(lambda: self._loop.run_on_kernel_thread(self._release))
        self._log(LogLevel.INFO, "the pods of Weave Net are adopted")
        for pod in pods:
            # CNI DEL may have come before its labels were published.
            if self._replica.interfaces.latest((pod.workload.container, pod.interface.ifname)) is None:
                self._loop.report(ContainerGone(pod.workload.container))

    async def _persist(self, step: Callable[[], Awaitable[None]]) -> None:
        """Repeat a step until it succeeds."""
        while True:
            try:
                await step()
            except (Failure, ApiError, InstallError, OSError) as error:
                if str(error) != self._obstacle:
                    self._log(LogLevel.WARNING, f"migration from Weave Net: {error}; retrying")
                self._obstacle = str(error)
                await pause(RETRY_S)
            else:
                self._obstacle = ""
                return

    async def _publish_labels(self) -> None:
        """Publish the pods' labels before the pods are adopted, so that no host sees a pod without its labels."""
        pods = [pod for pod in self._state.pods if self._kernel.pods.exists(pod.interface)]
        for reply in await asyncio.gather(*(self._submit(pod.workload) for pod in pods)):
            if isinstance(reply, Refusal):
                raise Failure(f"cannot publish the labels of a pod: {reply.why}")

    def _why_unprotected(self) -> str:
        """Return why the pods cannot be released yet; empty if they can."""
        replica, policy = self._replica, self._replica.policy
        if not policy.registry.is_listed or not replica.facts.get(replica.config.peer, node_key(), NodeRecord):
            return "the API server has not listed the nodes and network policies"
        if not replica.may_remove:
            return "the agent has not synchronised with the other nodes; see 'weave status connections'"
        # An address that another container has taken is never configured, so no particular one is awaited.
        for pod in self._state.pods:
            attachment = (pod.workload.container, pod.interface.ifname)
            record = replica.interfaces.latest(attachment)
            is_adopted = record is not None and replica.interfaces.has_configured(attachment, record, ())
            if not is_adopted and self._kernel.pods.exists(pod.interface):
                return f"pod {pod.workload.namespace}/{pod.workload.name} is not adopted; see the agent's log"
        exposed = replica.interfaces.latest(EXPOSED)
        if exposed is None or not replica.interfaces.has_configured(EXPOSED, exposed, ()):
            return "the node's own address is not adopted; see the agent's log"
        is_written = replica.reconciler.knows_policy and not policy.problem and not policy.tables.has_changed
        if policy.is_active and not (is_written and all(map(replica.reconciler.has, policy.desired_objects()))):
            return policy.problem or "the network policies are not in the kernel"
        return ""

    def _release(self) -> None:
        """Raises: Failure, OSError."""
        config, pods = self._settings.config, [pod.interface for pod in self._state.pods if not pod.is_deleted]
        firewall.remove_rules(
            bridge=config.bridge, docker_bridge=self._settings.dns_server.docker_bridge, port=config.port
        )
        addresses = [cidr.partition("/")[0] for pod in pods for cidr in pod.cidrs if ":" not in cidr]
        self._kernel.adopt_connections(f"vxlan-{config.vxlan_port}", addresses)
        for interface in pods:
            self._kernel.pods.release(interface)
        self._save(replace(self._state, pods=(), is_switched=True))

    def _clean(self) -> None:
        self._kernel.pods.remove_ipsets()
        old_add_on.remove_files(plugin_directory(os.environ), self._settings.data)

    async def _report_done(self) -> None:
        await self._cluster.set_phase(DONE)
        await asyncio.to_thread(self._save, replace(self._state, is_reported=True))

    def _save(self, state: NodeState) -> None:
        state.save(self._settings.data)
        self._state = state

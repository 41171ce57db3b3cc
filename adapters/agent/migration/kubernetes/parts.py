"""Creates the background tasks that a node's agent runs while its Kubernetes cluster is migrated from Weave Net.

- `Adoption` takes over the node's running pods.
- `RemotePods` watches the pods on other nodes, for network policies.
- `GatewayUplink` reconnects the migration gateway to the bridge after a restart. The gateway runs on one node, and
  forwards traffic between migrated and unmigrated nodes.
"""

import asyncio
import contextlib

from adapters.agent.kubernetes.api_client import ApiClient
from adapters.agent.kubernetes.node_agent import NodeAgent, SubmitCommand
from adapters.agent.loop import Loop
from adapters.agent.migration.gateway import POLL_S, gateway_netns
from adapters.agent.migration.kubernetes.adoption import Adoption
from adapters.agent.migration.kubernetes.kernel import Uplink
from adapters.agent.migration.kubernetes.remote_pods import RemotePods
from adapters.agent.migration.kubernetes.switch import Switch
from adapters.agent.part import AgentPart
from adapters.shared.options.settings import Settings
from adapters.shared.weave_net.api import RouterApi
from adapters.shared.weave_net.paths import gateway_socket
from core.log_level import WriteLog
from core.membership.migration import is_finished
from core.replica import Replica


def migration_parts(
    switch: Switch,
    node: NodeAgent,
    settings: Settings,
    replica: Replica,
    *,
    submit: SubmitCommand,
    loop: Loop,
    log: WriteLog,
) -> list[AgentPart]:
    """Return the migration components."""
    remote_pods = RemotePods(
        ApiClient(node.access),
        switch.cluster.node,
        loop.report,
        cluster=node.cluster_identity,
        is_finished=lambda: is_finished(replica.facts, replica.allocator.ring),
        listed=switch.pods,
    )
    parts = [Adoption(switch, settings, replica, submit=submit, loop=loop, log=log), remote_pods]
    return [*parts, GatewayUplink(switch.kernel.uplink, settings)] if switch.state.is_gateway else parts


class GatewayUplink(AgentPart):
    """Reconnects a gateway that has restarted, and removes its uplink once the migration is finished."""

    def __init__(self, uplink: Uplink, settings: Settings) -> None:
        self._uplink = uplink
        self._bridge = settings.config.bridge
        self._socket = gateway_socket(settings.data)

    async def run(self) -> None:
        """Run until `weave import --finish` has removed the gateway's directory. Raises: OSError."""
        while self._socket.parent.exists():
            # `MigrationPart` raises the alarm for a gateway that does not respond.
            with contextlib.suppress(ConnectionError, FileNotFoundError):
                netns = await asyncio.to_thread(gateway_netns, RouterApi(f"unix://{self._socket}"))
                await asyncio.to_thread(self._uplink.ensure, netns, self._bridge)
            await asyncio.sleep(POLL_S)
        await asyncio.to_thread(self._uplink.remove)

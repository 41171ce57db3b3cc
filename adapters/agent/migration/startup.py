"""The only entry to the migration code: `await_migration`, and the components of the `Migration` that it returns.

Docker hosts (`docker.py`) and Kubernetes nodes (`kubernetes/`) are migrated by different procedures. They share the
migration gateway (`gateway.py`, `stale_flows.py`). On a host that is not being migrated, nothing waits, and the only
component shows the progress of a migration elsewhere in the network.
"""

import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from adapters.agent.loop import Loop
from adapters.agent.migration.docker import await_import, import_parts
from adapters.agent.migration.gateway import MigrationPart
from adapters.agent.migration.kubernetes.kernel import Kernel
from adapters.agent.part import AgentPart
from adapters.agent.requests import Requests
from adapters.shared.options.kubernetes import KubernetesOptions
from adapters.shared.options.settings import Settings
from adapters.shared.weave_net.paths import gateway_socket
from core.log_level import WriteLog
from core.replica import Replica
lazy from adapters.agent.kubernetes.node_agent import NodeAgent
lazy from adapters.agent.migration.kubernetes.parts import migration_parts
lazy from adapters.agent.migration.kubernetes.switch import Switch, await_switch
lazy from adapters.agent.migration.stale_flows import StaleFlows

LoadPrograms = Callable[[], Mapping[str, int]]
"""Returns the descriptors of the eBPF programs, by name."""


@dataclass(frozen=True, slots=True)
class MigrationKernel:
    """The kernel operations of both procedures. `adapters.agent.wiring` supplies them."""

    load_node: Callable[[], Kernel]
    link_gateway: Callable[[LoadPrograms, str, str], bool]
    """See `datapath.devices.gateway_link.ensure`."""
    keep_dns_rules: Callable[[str], str]
    """See `datapath.firewall.docker_bridge_dns.check`."""
    run_in: Callable[[str, Callable[[], socket.socket]], socket.socket]
    """See `datapath.netns.run_in`."""


class Migration:
    """What remains to be done once the agent runs. A dataclass would load `Switch` for its annotation."""

    def __init__(self, kernel: MigrationKernel, switch: Switch | None = None) -> None:
        """`switch` is None unless this is a node of a cluster that is being migrated."""
        self.kernel = kernel
        self.switch = switch

    def parts(
        self,
        settings: Settings,
        replica: Replica,
        *,
        requests: Requests,
        loop: Loop,
        node: NodeAgent | None,
        load_gateway_programs: LoadPrograms,
        log: WriteLog,
    ) -> list[AgentPart]:
        """Return the components. `node` is None outside Kubernetes."""
        gateway = MigrationPart(
            settings, replica, requests, partial(self.kernel.link_gateway, load_gateway_programs), log
        )
        parts = [gateway, *import_parts(settings, self.kernel.keep_dns_rules, log)]
        if settings.config.runs_gateway:
            parts.append(StaleFlows(gateway_socket(settings.data), replica.facts.peers, self.kernel.run_in, log))
        if node is not None and self.switch is not None:
            parts += migration_parts(self.switch, node, settings, replica, submit=requests.command, loop=loop, log=log)
        return parts


def await_migration(
    settings: Settings, kernel: MigrationKernel, preload: Callable[[], None]
) -> tuple[Settings, Migration]:
    """Wait until Weave Net has stopped, if this host is being migrated; return the settings to start with.

    `preload` is called shortly before traffic pauses. Call this before the event loop starts. Raises: StartError.
    """
    config = replace(settings.config, runs_gateway=gateway_socket(settings.data).parent.exists())
    settings, switch = replace(settings, config=config), None
    # Other hosts skip the call, so that they do not load the code for Kubernetes.
    if settings.of(KubernetesOptions) is not None:
        settings, switch = await_switch(settings, kernel.load_node(), preload)
    await_import(settings, preload)
    return settings, Migration(kernel, switch)

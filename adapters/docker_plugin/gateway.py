"""Gives Docker's gateway bridge the daemon's defaults, and reports the ports that are open because it lacks them.

Docker creates a missing bridge right after the `Join` of a container, without the defaults. The plugin therefore
creates it during that request, so no container can come first, not even after `docker system prune`. It does so no
earlier, and only if defaults would be lost, because the bridge makes the kernel filter all bridged traffic
(`datapath/checks/bridged_guests.py`). `adapters/shared/docker/gateway_bridge.py` has the rules.
"""

import asyncio
import contextlib
from collections.abc import Mapping
from pathlib import Path

from adapters.docker_plugin.networks import SHOWN_MAX
from adapters.shared.docker import gateway_bridge
from adapters.shared.docker.client import Docker, DockerError, Missing
from adapters.shared.docker.container import DockerContainer, Json
from adapters.shared.docker.gateway_bridge import HOST_BINDING
from adapters.shared.docker.tls import read_daemon_config, running_daemon
from core.defaults import GATEWAY_NETWORK
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog

PREPARE_S = 15.0
"""How long the creation of the bridge may delay a container's start. Docker waits 30 s for a plugin."""


class Gateway:
    """The gateway bridge of one Docker daemon."""

    def __init__(self, docker: Docker, log: WriteLog) -> None:
        self._docker = docker
        self._log = log
        self._lock = asyncio.Lock()
        self.defaults: Mapping[str, str] = {}
        """The daemon's defaults that Docker's own gateway bridge would lack. On most hosts there are none."""

    async def read_defaults(self) -> None:
        """Read the defaults of a daemon that has started."""
        try:
            self.defaults = gateway_bridge.lost_defaults(await asyncio.to_thread(_defaults_of_daemon), {})
        except (OSError, ValueError) as error:
            self._log(LogLevel.WARNING, f"{GATEWAY_NETWORK} may lack Docker's defaults, which are unreadable: {error}")

    async def prepare(self, network: str) -> None:
        """Create the bridge, or replace an unused one, before a container joins a network.

        A failure does not stop the container: `problems` then reports its open ports.
        """
        if not self.defaults:
            return
        try:
            async with asyncio.timeout(PREPARE_S), self._lock:
                await self._prepare(network)
        except (DockerError, TimeoutError) as error:
            why = str(error) or "timeout"
            self._log(LogLevel.WARNING, f"cannot create {GATEWAY_NETWORK} with the daemon's defaults: {why}")

    async def problems(self) -> tuple[ReportedProblem, ...]:
        """Return a warning if published ports are open that the daemon's default would close. Raises: DockerError."""
        if HOST_BINDING not in self.defaults:
            return ()
        bridge = await self._docker.network(GATEWAY_NETWORK) or {}
        if HOST_BINDING not in self._lost(bridge):
            return ()
        names = []
        for identity in bridge.get("Containers") or ():
            # A swarm has an endpoint here that belongs to no container.
            with contextlib.suppress(Missing):
                container = await self._docker.container(identity)
                names += [container.name] if _uses_default_address(container) else []
        if not names:
            return ()
        shown = ", ".join(sorted(names)[:SHOWN_MAX]) + (", …" if len(names) > SHOWN_MAX else "")
        text = (
            f"the published ports of {shown} are open to other machines: {GATEWAY_NETWORK} lacks the daemon's default "
            f"{HOST_BINDING}={self.defaults[HOST_BINDING]}"
        )
        return (warning(Problem.DOCKER_PORTS_OPEN, "containers", text, gateway_bridge.REPAIR, subject=GATEWAY_NETWORK),)

    async def _prepare(self, network: str) -> None:
        docker = self._docker
        bridge = await docker.network(GATEWAY_NETWORK) or {}
        lost = self._lost(bridge)
        if not lost or (await docker.network(network) or {}).get("Internal"):
            return
        swarm_state = ((await docker.info()).get("Swarm") or {}).get("LocalNodeState") or "inactive"
        if not gateway_bridge.is_replaceable(bridge, is_in_swarm=swarm_state != "inactive"):
            return
        if bridge:
            # Docker refuses this if a container has joined meanwhile.
            await docker.remove_network(GATEWAY_NETWORK)
        await docker.create_network_from(gateway_bridge.creation_request(self.defaults, bridge))
        self._log(LogLevel.INFO, f"created {GATEWAY_NETWORK} with the daemon's defaults for {', '.join(lost)}")

    def _lost(self, bridge: Json) -> dict[str, str]:
        return gateway_bridge.lost_defaults(self.defaults, gateway_bridge.options_of(bridge))


def _defaults_of_daemon() -> dict[str, str]:
    """Return the defaults of the daemon in our network namespace. Blocks. Raises: OSError, ValueError."""
    daemon = running_daemon()
    if daemon is None:
        return {}
    defaults, _ = gateway_bridge.bridge_settings(*read_daemon_config(Path(f"/proc/{daemon.pid}")))
    return defaults


def _uses_default_address(container: DockerContainer) -> bool:
    """Return whether a container publishes a port without naming an address of the host."""
    host = container.raw.get("HostConfig") or {}
    requested = host.get("PortBindings") or {}
    # `docker run -P` publishes ports that have no binding.
    return any(
        not binding.get("HostIp") for port in container.published_ports for binding in requested.get(port) or [{}]
    )

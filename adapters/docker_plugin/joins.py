"""Identifies the container that an endpoint is joining, and reports it to the agent before its entrypoint runs.

Docker's `Join` request names only the endpoint and the network namespace, and the container cannot be inspected while
it starts. If the API responds, the network lists the endpoint with its container's name. While the daemon itself is
starting, it does not, so the container is found by its first process. Docker 28 creates that process before `Join`.
Older versions create it afterwards, so `Join` is answered at once, and the container's DNS relay holds its queries
until it is found. Source: moby, daemon/container_operations.go.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable

from adapters.docker_plugin.gateway import Gateway
from adapters.docker_plugin.hosts_files import HostsFiles
from adapters.docker_plugin.networks import Networks
from adapters.shared.agent_client import Agent, AgentError
from adapters.shared.dns.relay import IDENTIFY_S
from adapters.shared.docker.client import Docker
from adapters.shared.docker.networks import Join
from adapters.shared.docker.sandbox import is_namespace, path_through
from adapters.shared.docker.stored_containers import container_in
from adapters.shared.http_client import RequestError
from core.log_level import LogLevel, WriteLog

API_S = 1.0
"""How long the requests to Docker may delay a container's start."""
POLL_S = 0.01


class Joins:
    """The endpoints whose containers are being identified."""

    def __init__(
        self,
        docker: Docker,
        agent: Agent,
        networks: Networks,
        log: WriteLog,
        *,
        is_api_up: Callable[[], bool],
        gateway: Gateway | None = None,
    ) -> None:
        self._gateway = gateway
        self._docker = docker
        self._agent = agent
        self._networks = networks
        self._log = log
        self._is_api_up = is_api_up
        self._searches: dict[str, asyncio.Task[None]] = {}
        self._daemon_pid = 0
        self.hosts_files = HostsFiles(log)

    @property
    def docker_directory(self) -> str:
        """The path by which this process reaches the daemon's directory."""
        return path_through(self._daemon_pid, self._networks.docker_directory)

    def set_daemon_pid(self, pid: int) -> None:
        """Record the PID of the Docker daemon; 0 if it is unknown."""
        self._daemon_pid = pid

    async def join(self, network: str, endpoint: str, sandbox: str, *, is_named: bool = False) -> None:
        """Report an endpoint that is about to enter a container.

        Raises: AgentError, which stops the start, because the container would run without its policies.
        """
        networks, pid = self._networks, self._daemon_pid
        join = Join(
            endpoint,
            network,
            networks.name_of(network),
            networks.wants_relay(network),
            sandbox=sandbox and path_through(pid, sandbox),
            directory=self.docker_directory,
            is_named=is_named,
            is_internal=not networks.has_way_out(network),
        )
        # The container's first lookup must not fail because the DNS server is still starting.
        with contextlib.suppress(AgentError):
            await self._agent.wait_for_dns()
        if self._is_api_up():
            if self._gateway is not None:
                await self._gateway.prepare(network)
            join = await self._identified_by_name(join)
        if not join.container and (container := await _container_of(join)):
            join = join._replace(container=container)
        await self._agent.join(join)
        if join.container:
            self.hosts_files.joined(endpoint, join.directory, join.container)
        if sandbox and not join.container:
            self.leave(endpoint)
            task = self._searches[endpoint] = asyncio.create_task(self._identify_by_process(join))
            task.add_done_callback(lambda done: done.cancelled() or self._searches.pop(endpoint, None))

    def leave(self, endpoint: str) -> None:
        """Stop looking for the container of an endpoint that Docker has deleted."""
        if task := self._searches.pop(endpoint, None):
            task.cancel()

    async def _identified_by_name(self, join: Join) -> Join:
        try:
            async with asyncio.timeout(API_S):
                details = await self._docker.network(join.network_id) or {}
                if details.get("Name"):
                    join = join._replace(network_name=str(details["Name"]), is_internal=bool(details.get("Internal")))
                for item in (details.get("Containers") or {}).values():
                    if item.get("EndpointID") == join.endpoint and item.get("Name"):
                        return join._replace(container=await self._docker.identity(str(item["Name"])))
        except (RequestError, TimeoutError) as error:
            self._log(LogLevel.DEBUG, f"Docker does not name the container of endpoint {join.endpoint[:12]}: {error}")
        return join

    async def _identify_by_process(self, join: Join) -> None:
        deadline_s = time.monotonic() + IDENTIFY_S
        while time.monotonic() < deadline_s:
            if not is_namespace(join.sandbox):
                deadline_s = time.monotonic() + IDENTIFY_S
            elif container := await _container_of(join):
                await self._report_late(join._replace(container=container))
                return
            await asyncio.sleep(POLL_S)

    async def _report_late(self, join: Join) -> None:
        try:
            await self._agent.join(join)
        except AgentError as error:
            text = f"endpoint {join.endpoint[:12]} gets its names and its policies only after its container has started"
            self._log(LogLevel.WARNING, f"{text}: {error}")


async def _container_of(join: Join) -> str:
    """Return the ID of the container that has a process in the endpoint's namespace; empty if there is none yet."""
    if not is_namespace(join.sandbox):
        return ""
    container = await asyncio.to_thread(container_in, join.sandbox, join.directory)
    return container.id if container else ""

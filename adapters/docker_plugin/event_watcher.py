"""The Docker plugin's event watcher, which reconciles the agent's state with Docker's. The watcher:

- registers DNS names for containers on our networks;
- recreates the default network when that network is removed;
- releases the addresses and interfaces that Docker no longer uses;
- starts containers that Docker failed to start while the agent was down.

Docker may hold locks while it waits for a response from the plugin. During that time, the watcher sends Docker only
queries that take no lock, because any other query would block.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Any

from adapters.docker_plugin.failed_starts import start_failed, stored_description
from adapters.docker_plugin.ipam_driver import HOLDER
from adapters.docker_plugin.networks import NAME, DefaultNetwork, Networks
from adapters.shared.agent_client import Agent
from adapters.shared.container_ids import ENDPOINT
from adapters.shared.docker.client import Docker, DockerEvent
from adapters.shared.docker.container import DockerContainer, NetworkSettings, parse_container
from adapters.shared.docker.dns_names import dns_names
from adapters.shared.docker.events import EventWatcher
from adapters.shared.http_client import RequestError
from core.containers.docker_leftovers import YOUNG_S, DockerResources, find_leftovers
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet

START_S = 1.0
"""How long DNS registration may delay a container's start."""
RESTART_PAUSES_S = (0.0, 2.0, 10.0, YOUNG_S, YOUNG_S)
"""The delay before each attempt to start failed containers. The sweep may have to release a static address first."""


class Watch(EventWatcher):
    """Watches one Docker daemon for one agent."""

    KINDS = ("container", "network")
    ACTIONS = ("start", "die", "rename", "connect", "disconnect", "destroy")

    def __init__(
        self,
        docker: Docker,
        agent: Agent,
        networks: Networks,
        log: WriteLog,
        *,
        default: DefaultNetwork,
        domain: str,
    ) -> None:
        """`domain` is our DNS domain; empty if DNS is disabled."""
        super().__init__(docker, log)
        self._agent = agent
        self._networks = networks
        self._default = default
        self._domain = domain
        self._missing_since_s: Mapping[str, float] = {}
        self._now_s = time.time
        self.is_set_up = asyncio.Event()
        """Set when the default network was created, or the first attempt has failed."""

    def free_later(self, resource: str = "") -> None:
        """Schedule a sweep. `resource` is an endpoint or address that could not be freed. Raises: PluginError."""
        if resource:
            self._networks.free_later(resource, self._now_s())
        # The first resync sweeps anyway, and there is nothing to sweep without Docker.
        if self.is_set_up.is_set():
            self.begin(self._sweep)

    def on_new_agent(self) -> None:
        """Register all names and sweep again, because a new agent may have missed changes."""
        self.free_later()
        if self.is_set_up.is_set():
            self.begin(self._register_all)
            self.begin(self._start_failed)

    async def look(self) -> None:
        """Create the default network if it is missing, then schedule DNS registration and a sweep.

        Raises: DockerError.
        """
        try:
            await self._default.create()
            # Containers may start as soon as the plugin is set up.
            self.is_connected = True
        finally:
            self.is_set_up.set()
        self.free_later()
        await self._register_all()
        self.begin(self._start_failed)

    def on_event(self, event: DockerEvent) -> None:
        """Schedule the jobs that an event may require."""
        if event.kind == "container":
            self._register_later(event.identity if event.action != "destroy" else "")
            return
        if event.action == "destroy" and event.attributes.get("name") == NAME:
            self.begin(self._restore_default)
        self._register_later(event.attributes.get("container", ""))

    async def _restore_default(self, _: str) -> None:
        await self._default.create()

    async def _start_failed(self, _: str) -> None:
        for pause_s in RESTART_PAUSES_S:
            await asyncio.sleep(pause_s)
            # Without an agent, this raises, and the job is retried.
            await self._agent.attached()
            if await start_failed(self._docker, self._networks, self._log):
                return

    # DNS names.

    async def _register_all(self, _: str = "") -> None:
        for container in await self._docker.running():
            self._register_later(container)

    def _register_later(self, container: str) -> None:
        if container and self._domain:
            self.begin(self._register, container)

    async def name_before_start(self, network: str, endpoint: str) -> None:
        """Register a container's names before its entrypoint runs. This delays Docker's start of the container.

        While the daemon is starting, its API does not respond, so nothing is done.
        """
        if not self._domain or not self.is_connected:
            return
        async with self._before_start(endpoint):
            if starting := await container_at_start(self._docker, network, endpoint):
                await self._register_stored(endpoint, *starting)

    async def name_from_disk(self, endpoint: str, network: str, stored: DockerContainer) -> None:
        """Register a container's names from its on-disk configuration. `network` is an ID."""
        networks = stored.networks.items()
        # A container that has never run has only the name of its network.
        matches = [item for name, item in networks if network in (name, item.network_id)]
        matches += [item for name, item in networks if name == NAME]
        if self._domain:
            async with self._before_start(endpoint):
                await self._register_stored(endpoint, stored, matches[0] if matches else None)

    @contextlib.asynccontextmanager
    async def _before_start(self, endpoint: str) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(START_S):
                yield
        except (RequestError, TimeoutError) as error:
            # The names will be registered after the start event.
            self._log(LogLevel.DEBUG, f"cannot register DNS names for endpoint {endpoint[:12]} yet: {error}")

    async def _register_stored(self, endpoint: str, stored: DockerContainer, settings: NetworkSettings | None) -> None:
        # The state comes first, so that a shared name never resolves to a container that is starting.
        if "Config" in stored.raw:
            await self._agent.starting(endpoint, stored.raw)
        if names := names_of(stored, settings, self._domain):
            await self._agent.name(ENDPOINT + endpoint, names)

    async def _register(self, container: str) -> None:
        """Replace the DNS names of a container's endpoints with its current names."""
        inspected = await self._docker.container(container)
        if not inspected.state.is_running:
            return
        attached = await self._agent.attached()
        for settings in inspected.networks.values():
            holder = ENDPOINT + settings.endpoint_id
            if holder in attached:
                await self._agent.name(holder, names_of(inspected, settings, self._domain))

    # Garbage collection.

    async def _sweep(self, _: str = "") -> None:
        """Release the agent's addresses and interfaces that Docker no longer knows."""
        failed = self._networks.to_be_freed()
        leases = [lease for lease in await self._agent.leases() if lease.holder.startswith(HOLDER)]
        endpoints = {
            name.removeprefix(ENDPOINT): [cidr.partition("/")[0] for cidr in cidrs]
            for name, (_mac, *cidrs) in (await self._agent.attached()).items()
            if name.startswith(ENDPOINT)
        }
        # All networks are read, because a driver does not know its own name in Docker.
        addresses, known = in_use_on(await self._docker.networks())
        docker = DockerResources(known, addresses, failed)
        leftovers = find_leftovers(endpoints, leases, docker, self._missing_since_s, self._now_s())
        self._missing_since_s = leftovers.missing_since_s
        for endpoint in leftovers.endpoints:
            await self._agent.gone(ENDPOINT + endpoint)
            self._log(LogLevel.INFO, f"removed the interface of endpoint {endpoint[:12]}, which Docker no longer has")
        for lease in leftovers.leases:
            await self._agent.free(lease.holder, lease.address)
            self._log(LogLevel.INFO, f"released {lease.address}, which Docker no longer uses")
        self._networks.clear_pending_releases(failed)
        if not leftovers.is_complete:
            asyncio.get_running_loop().call_later(YOUNG_S, self.free_later)


def in_use_on(networks: Iterable[Mapping[str, Any]]) -> tuple[OrderedSet[str], OrderedSet[str]]:
    """Return the IP addresses and the endpoint IDs that are in use on Docker's networks."""
    addresses: OrderedSet[str] = OrderedSet()
    endpoints: OrderedSet[str] = OrderedSet()
    for network in networks:
        for config in (network.get("IPAM") or {}).get("Config") or ():
            addresses.add(str(config.get("Gateway") or "").partition("/")[0])
            for reserved in (config.get("AuxiliaryAddresses") or {}).values():
                addresses.add(str(reserved).partition("/")[0])
        for item in (network.get("Containers") or {}).values():
            endpoints.add(str(item.get("EndpointID")))
            addresses.add(str(item.get("IPv4Address") or "").partition("/")[0])
    return addresses, endpoints


def names_of(container: DockerContainer, settings: NetworkSettings | None, domain: str) -> tuple[str, ...]:
    """Return the absolute names of a container on the network with these settings."""
    return dns_names(container, domain, aliases=() if settings is None else settings.aliases)


async def container_at_start(
    docker: Docker, network: str, endpoint: str
) -> tuple[DockerContainer, NetworkSettings | None] | None:
    """Return the container of a new endpoint, and its settings on the network; None if Docker does not know it yet.

    Docker holds a container's lock while it starts it, so `inspect` blocks, and driver requests contain no name.
    However, inspecting the network shows the endpoint with its container's name. The hostname and aliases are in the
    container's on-disk configuration (Docker 1.9 and later). If that is inaccessible, as inside a container, they are
    registered a moment later, after the start event. Source: moby, daemon/container_operations.go,
    container/container.go.

    Raises: DockerError.
    """
    details = await docker.network(network) or {}
    endpoints = (details.get("Containers") or {}).values()
    name = next((str(item.get("Name") or "") for item in endpoints if item.get("EndpointID") == endpoint), "")
    if not name:
        return None
    identity = await docker.identity(name)
    stored = await stored_description(docker, identity) if identity else {}
    container = parse_container({"Id": identity, "Name": name, **stored})
    return container, container.networks.get(str(details.get("Name"))) or container.networks.get(str(details.get("Id")))

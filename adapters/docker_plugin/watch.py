"""Follows the events of Docker, and brings the agent up to date.

It registers the names of containers on weavenet's networks, recreates the default network when somebody has removed it,
frees addresses and interfaces that Docker does not use any more, and starts containers that Docker failed to start.

While Docker waits for an answer of the plugin, it may hold locks. So it is then asked only for things that need no such
lock.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping
from typing import Any

from adapters.docker_plugin.failed_starts import start_failed, stored_description
from adapters.docker_plugin.ipam_driver import HOLDER
from adapters.docker_plugin.networks import NAME, DefaultNetwork, Networks
from adapters.shared.agent_client import Agent
from adapters.shared.container_ids import ENDPOINT
from adapters.shared.docker.client import Docker, DockerEvent
from adapters.shared.docker.dns_names import dns_names
from adapters.shared.docker.events import EventWatcher
from adapters.shared.http_client import RequestError
from core.log_level import LogLevel, WriteLog

YOUNG_S = 45.0
"""An address or interface that is younger may still be needed, although Docker does not list it yet: Docker requests
the address first, and the interface later."""
START_S = 1.0
"""How long Docker may wait for the names of a container that it starts."""
RESTART_PAUSES_S = (0.0, 2.0, 10.0, YOUNG_S, YOUNG_S)
"""Before each attempt to start what Docker failed to start. The sweep may have to free a fixed address first."""


class Watch(EventWatcher):
    """Watches one Docker daemon for one agent."""

    KINDS = ("container", "network")
    ACTIONS = ("start", "die", "rename", "connect", "disconnect", "destroy")

    def __init__(
        self,
        docker: Docker,
        agent: Agent,
        networks: Networks,
        note: WriteLog,
        *,
        default: DefaultNetwork,
        domain: str,
    ) -> None:
        """`domain` is the weave domain, empty if no names are served."""
        super().__init__(docker, note)
        self._agent = agent
        self._networks = networks
        self._default = default
        self._domain = domain
        self._unknown_since_s: dict[str, float] = {}
        self._now_s = time.time
        self.is_set_up = asyncio.Event()
        """Set when the default network was created, or the first attempt has failed."""

    def free_later(self, what: str = "") -> None:
        """Schedule a sweep. `what` is an endpoint or address that could not be freed. Raises: PluginError."""
        if what:
            self._networks.free_later(what, self._now_s())
        # The first look at Docker sweeps anyway, and without Docker there is none.
        if self.is_set_up.is_set():
            self.begin(self._sweep)

    def on_new_agent(self) -> None:
        """Register all names and sweep again, because there is a new agent, which may have missed something."""
        self.free_later()
        if self.is_set_up.is_set():
            self.begin(self._register_all)
            self.begin(self._start_failed)

    async def look(self) -> None:
        """Create the default network if it is missing, and begin to register and to sweep. Raises: DockerError."""
        try:
            await self._default.create()
        finally:
            self.is_set_up.set()
        self.free_later()
        await self._register_all()
        self.begin(self._start_failed)

    def on_event(self, event: DockerEvent) -> None:
        """Begin the work that an event may require."""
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
            # Without an agent this raises, and the work waits for the next one.
            await self._agent.attached()
            if await start_failed(self._docker, self._networks, self._note):
                return

    # Names.

    async def _register_all(self, _: str = "") -> None:
        for container in await self._docker.running():
            self._register_later(container)

    def _register_later(self, container: str) -> None:
        if container and self._domain:
            self.begin(self._register, container)

    async def name_before_start(self, network: str, endpoint: str) -> None:
        """Register the names of a container before its first command runs. Docker waits with the start meanwhile."""
        if not self._domain:
            return
        try:
            async with asyncio.timeout(START_S):
                names = await names_at_start(self._docker, network, endpoint, self._domain)
                if names:
                    await self._agent.name(ENDPOINT + endpoint, names)
        except (RequestError, TimeoutError) as error:
            # The names will be registered after the event of its start.
            self._note(LogLevel.DEBUG, f"cannot register DNS names for endpoint {endpoint[:12]} yet: {error}")

    async def _register(self, container: str) -> None:
        """Register the names of a container for its endpoints, and remove all other names of these."""
        found = await self._docker.container(container)
        if not found["State"]["Running"]:
            return
        ours = await self._agent.attached()
        for settings in ((found.get("NetworkSettings") or {}).get("Networks") or {}).values():
            holder = f"{ENDPOINT}{settings.get('EndpointID') or ''}"
            if holder in ours:
                await self._agent.name(holder, names_of(found, settings, self._domain))

    # Addresses and interfaces that Docker does not use any more.

    async def _sweep(self, _: str = "") -> None:
        """Free the addresses and interfaces at the agent that Docker does not know any more."""
        failed = self._networks.to_be_freed()
        leases = [lease for lease in await self._agent.leases() if lease.holder.startswith(HOLDER)]
        held = [name for name in await self._agent.attached() if name.startswith(ENDPOINT)]
        endpoints = [name.removeprefix(ENDPOINT) for name in held]
        # All networks are read, because a driver does not know its own name in Docker.
        addresses, known = in_use_on(await self._docker.networks())
        now_s = self._now_s()
        is_all = True
        for endpoint in endpoints:
            # The agent does not say how old an endpoint is. So its age counts from the first sweep that did not find
            # it.
            if endpoint in known:
                self._unknown_since_s.pop(endpoint, None)
            elif endpoint in failed or self._is_old(self._unknown_since_s.setdefault(endpoint, now_s)):
                await self._agent.gone(ENDPOINT + endpoint)
                self._note(
                    LogLevel.INFO, f"removed the interface of endpoint {endpoint[:12]}, which Docker no longer has"
                )
            else:
                is_all = False
        for item in leases:
            if item.address in addresses:
                continue
            # If the address was assigned after the failed release, it belongs to another container now.
            if failed.get(item.address, 0.0) > item.since_s or self._is_old(item.since_s):
                await self._agent.free(item.holder, item.address)
                self._note(LogLevel.INFO, f"released {item.address}, which Docker no longer uses")
            else:
                is_all = False
        self._unknown_since_s = {item: at_s for item, at_s in self._unknown_since_s.items() if item in endpoints}
        self._networks.clear_pending_releases(failed)
        if not is_all:
            asyncio.get_running_loop().call_later(YOUNG_S, self.free_later)

    def _is_old(self, since_s: float) -> bool:
        """Return whether something is so old that Docker would list it if it needed it."""
        return self._now_s() - since_s >= YOUNG_S


def in_use_on(networks: Iterable[Mapping[str, Any]]) -> tuple[dict[str, None], dict[str, None]]:
    """Return the addresses that are in use on Docker's networks, without prefix lengths, and the ids of the
    endpoints."""
    addresses: dict[str, None] = {}
    endpoints: dict[str, None] = {}
    for network in networks:
        for config in (network.get("IPAM") or {}).get("Config") or ():
            addresses[str(config.get("Gateway") or "").partition("/")[0]] = None
            for reserved in (config.get("AuxiliaryAddresses") or {}).values():
                addresses[str(reserved).partition("/")[0]] = None
        for item in (network.get("Containers") or {}).values():
            endpoints[str(item.get("EndpointID"))] = None
            addresses[str(item.get("IPv4Address") or "").partition("/")[0]] = None
    return addresses, endpoints


def names_of(container: Mapping[str, Any], settings: Mapping[str, Any], domain: str) -> tuple[str, ...]:
    """Return the absolute names of a container on the network with these settings."""
    return dns_names(container, domain, aliases=map(str, settings.get("Aliases") or ()))


async def names_at_start(docker: Docker, network: str, endpoint: str, domain: str) -> tuple[str, ...]:
    """Return the names of the container to which a new endpoint belongs; none if Docker does not know it yet.

    While Docker starts a container, it holds the lock of that container, so `inspect` does not answer. Its requests to
    the driver contain no name either. But the details of the network contain the endpoint, with the name of the
    container. Host name and aliases are in the file that Docker has written for each container since version 1.9. If
    that cannot be read, as inside a container, these names are registered a moment later, after the event of the start.
    Source: moby, daemon/container_operations.go, container/container.go.

    Raises: DockerError.
    """
    found = await docker.network(network) or {}
    endpoints = (found.get("Containers") or {}).values()
    name = next((str(item.get("Name") or "") for item in endpoints if item.get("EndpointID") == endpoint), "")
    if not name:
        return ()
    identity = await docker.identity(name)
    container: Mapping[str, Any] = {"Id": identity, "Name": name}
    if identity:
        container = {**container, **await stored_description(docker, identity)}
    networks = (container.get("NetworkSettings") or {}).get("Networks") or {}
    settings = networks.get(str(found.get("Name"))) or networks.get(str(found.get("Id"))) or {}
    return names_of(container, settings, domain)

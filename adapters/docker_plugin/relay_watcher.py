"""Requests a DNS relay (`adapters/shared/dns/relay.py`) for each endpoint on our networks, and keeps it up to date.

Docker's `Join` request names only the network namespace. The relay is requested at once, and holds the queries for our
names until the container is identified. That never depends on Docker's API (`stored_containers.py`). Once the container
runs, Docker's events keep its description current, and those of the containers on its other networks.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from adapters.docker_plugin.networks import Networks
from adapters.docker_plugin.relay_settings import Container, by_network, client_for, container_of
from adapters.docker_plugin.stored_containers import container_in, stored_containers
from adapters.shared.agent_client import Agent, AgentError, Refused
from adapters.shared.container_ids import ENDPOINT
from adapters.shared.dns.relay import Relay, RelayClient
from adapters.shared.docker.client import Docker, DockerEvent, Missing
from adapters.shared.docker.container import DockerContainer, State
from adapters.shared.docker.events import EventWatcher
from adapters.shared.docker.sandbox import is_namespace, namespace_of, path_through
from core.defaults import DOCKER_DNS_SERVER
from core.log_level import LogLevel, WriteLog

POLL_S = 0.01
IDENTIFY_S = 3.0
"""How long to look for the container once its namespace exists. Then it gets the responses of an unknown client."""
SERVERS = (DOCKER_DNS_SERVER,)

RegisterNames = Callable[[str, str, DockerContainer], Awaitable[None]]
"""Registers the names of an endpoint, given its ID, that of its network, and the stored container."""


@dataclass(slots=True)
class _Joining:
    """An endpoint that Docker's API does not show yet."""

    network: str
    sandbox: str
    cidr: str
    container: Container | None = None
    is_anonymous: bool = False
    """Its container could not be identified."""


class RelayWatch(EventWatcher):
    """Watches the containers of one Docker daemon, including the stopped ones."""

    KINDS = ("container", "network")
    ACTIONS = ("create", "start", "die", "rename", "destroy", "connect", "disconnect")

    def __init__(
        self, docker: Docker, agent: Agent, networks: Networks, register_names: RegisterNames, log: WriteLog
    ) -> None:
        super().__init__(docker, log)
        self._agent = agent
        self._networks = networks
        self._register_names = register_names
        self._containers: dict[str, Container] = {}
        self._namespaces: dict[str, str] = {}
        """The network namespace of each running container."""
        self._joining: dict[str, _Joining] = {}
        self._requested: dict[str, Relay | None] = {}
        """What the agent has, by endpoint; None if the settings are unknown."""
        self._is_complete = False
        """All containers have been read, from the API or from disk."""
        self._is_connected = False
        self.daemon_pid: Callable[[], int] = lambda: 0
        """Returns the PID of the Docker daemon; 0 if it is unknown."""

    async def join(self, network: str, endpoint: str, sandbox: str, cidr: str) -> None:
        """Request the relay of an endpoint that is about to enter a container. A failure does not stop its start."""
        if not self._networks.has_relay(network) or not sandbox:
            return
        sandbox = path_through(self.daemon_pid(), sandbox)
        self._joining[endpoint] = _Joining(network, sandbox, cidr)
        try:
            await self._request(endpoint, Relay(sandbox, DOCKER_DNS_SERVER, SERVERS))
        except AgentError as error:
            self._log(LogLevel.WARNING, f"no DNS relay for endpoint {endpoint[:12]} yet: {error}")
        self.begin(self._identify, endpoint)

    def leave(self, endpoint: str) -> None:
        """Remove the relay of an endpoint."""
        self._joining.pop(endpoint, None)
        for identity, container in tuple(self._containers.items()):
            if any(item.identity == endpoint for item in container.endpoints.values()):
                self._containers[identity] = container.without(endpoint)
        self.begin(self._publish)

    def on_new_agent(self) -> None:
        """Request all relays again, because a new agent may have missed changes."""
        self.begin(self._resend)

    async def look(self) -> None:
        """Read all containers. Raises: RequestError."""
        existing = await self._docker.existing()
        self._is_connected = True
        self.begin(self._resend)
        for container in dict.fromkeys((*existing, *self._containers)):
            self.begin(self._read, container)

    def on_event(self, event: DockerEvent) -> None:
        """Read the container that an event concerns."""
        if container := event.identity if event.kind == "container" else event.attributes.get("container"):
            self.begin(self._read, container)

    def on_docker_down(self) -> None:
        """Record that Docker's API does not respond."""
        self._is_connected = False

    def on_networks_changed(self) -> None:
        """Update the relays, which depend on the names and options of the networks."""
        self.begin(self._publish)

    async def _identify(self, endpoint: str) -> None:
        """Find the container of an endpoint, unless it leaves or Docker's API shows it first."""
        deadline_s = time.monotonic() + IDENTIFY_S
        while joining := self._joining.get(endpoint):
            directory = self._networks.docker_directory
            if not is_namespace(joining.sandbox):
                deadline_s = time.monotonic() + IDENTIFY_S
            elif stored := await asyncio.to_thread(container_in, joining.sandbox, directory):
                if not self._is_connected:
                    await self._read_stored(directory)
                    await self._register_names(endpoint, joining.network, stored)
                joining.container = container_of(stored)
                break
            elif time.monotonic() >= deadline_s:
                joining.is_anonymous = True
                break
            await asyncio.sleep(POLL_S)
        self.begin(self._publish)

    async def _read_stored(self, directory: str) -> None:
        """Learn the names on the other networks, if the daemon has not responded since this process started."""
        if not self._is_complete:
            for stored in await asyncio.to_thread(stored_containers, directory):
                # After a power failure, the files still show the addresses of the last run.
                self._containers.setdefault(stored.id, container_of(stored._replace(state=State())))

    async def _read(self, identity: str) -> None:
        try:
            inspected = await self._docker.container(identity)
        except Missing:
            self._containers.pop(identity, None)
            self._namespaces.pop(identity, None)
        else:
            container = self._containers[identity] = container_of(inspected)
            self._namespaces[identity] = namespace_of(inspected)
            for endpoint in container.endpoints.values():
                self._joining.pop(endpoint.identity, None)
        self.begin(self._publish)

    async def _resend(self, _: str) -> None:
        """Remove the relays of endpoints that are gone, and request all others. Raises: RequestError."""
        keys = await self._agent.relays()
        # A relay that this process has not requested may belong to a container that it has not read yet.
        await asyncio.gather(*map(self._read, await self._docker.running()))
        self._is_complete = True
        endpoints = (key.removeprefix(ENDPOINT) for key in keys if key.startswith(ENDPOINT))
        self._requested = dict.fromkeys((*self._requested, *endpoints))
        self.begin(self._publish)

    async def _publish(self, _: str) -> None:
        """Send the differences to the agent. Raises: AgentError."""
        wanted = self._wanted()
        for endpoint in [endpoint for endpoint in self._requested if endpoint not in wanted]:
            if endpoint not in self._joining:
                await self._agent.remove_relay(ENDPOINT + endpoint)
                self._requested.pop(endpoint, None)
        # A container that is starting comes first, because its queries are held.
        for endpoint in sorted(wanted, key=lambda endpoint: endpoint not in self._joining):
            if self._requested.get(endpoint) != wanted[endpoint]:
                await self._request(endpoint, wanted[endpoint])

    async def _request(self, endpoint: str, relay: Relay) -> None:
        """Send the settings of one relay. Raises: AgentError if the agent does not respond."""
        try:
            await self._agent.set_relay(ENDPOINT + endpoint, relay.to_text())
        except Refused as error:
            # The agent has raised an alarm.
            self._log(LogLevel.DEBUG, f"no DNS relay for endpoint {endpoint[:12]}: {error}")
        self._requested[endpoint] = relay

    def _wanted(self) -> dict[str, Relay]:
        index, relayed, wanted = by_network(self._containers.values()), self._networks.names_with_relay(), {}
        for identity, container in self._containers.items():
            endpoints = [
                item.identity for name, item in container.endpoints.items() if item.identity and name in relayed
            ]
            if endpoints:
                client = client_for(container, index, relayed)
                relay = Relay(self._namespaces[identity], DOCKER_DNS_SERVER, SERVERS, client, container.dns_servers)
                wanted.update(dict.fromkeys(endpoints, relay))
        for endpoint, joining in self._joining.items():
            if joining.container is not None:
                cidrs = [other.cidr for other in self._joining.values() if other.sandbox == joining.sandbox]
                client, servers = client_for(joining.container, index, relayed, cidrs), joining.container.dns_servers
                wanted[endpoint] = Relay(joining.sandbox, DOCKER_DNS_SERVER, SERVERS, client, servers)
            elif joining.is_anonymous:
                wanted[endpoint] = Relay(joining.sandbox, DOCKER_DNS_SERVER, SERVERS, RelayClient())
        return wanted

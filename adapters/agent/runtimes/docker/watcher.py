"""Reports the state of Docker's containers to the agent's state machine, however they are attached.

An event is only a hint to inspect a container. The exception is `kill`: nothing else shows that a container has been
asked to stop. No event announces that a container is starting, so the plugin reports each start before it registers
the container's names (`POST /docker/starting`). Source: Docker 20.10 and 28.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterable

from aiohttp import web

from adapters.agent.part import AgentPart, Audience, Route, StartError
from adapters.agent.runtimes.docker.description import Describer, Network, is_running
from adapters.shared.container_ids import DOCKER_ID
from adapters.shared.docker.client import Docker, DockerEvent, Missing
from adapters.shared.docker.container import parse_container
from adapters.shared.docker.events import EventWatcher
from adapters.shared.docker.proxy import ProxyError, tls_contexts
from adapters.shared.options.discovery import DiscoveryOptions
from adapters.shared.options.docker_plugin import DRIVER, MESH_DRIVER, PluginOptions
from adapters.shared.options.settings import Settings
from core.defaults import DOCKER_NETWORK
from core.events import ContainerInspected, ContainerMissing, ContainersListed, Event
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet

BUILTIN_NETWORKS = ("bridge", "host", "none")
Report = Callable[[Event], None]


class DockerContainers(AgentPart):
    """Runs the watcher, if this host uses Docker."""

    def __init__(self, settings: Settings, report: Report, log: WriteLog, *, has_facts: bool) -> None:
        """`has_facts` is whether an earlier run has published containers."""
        self._settings = settings
        self._report = report
        self._log = log
        self._has_facts = has_facts
        self._watcher: ContainerWatcher | None = None

    def routes(self) -> Iterable[Route]:
        """Return the plugin's route."""
        yield Route("POST", "/docker/starting/{endpoint}", self._starting, Audience.ROOT)

    async def start(self) -> None:
        """Create the watcher. Raises: StartError."""
        settings, proxy = self._settings, self._settings.proxy
        docker = _docker_of(settings)
        if docker is not None:
            discovery = settings.of(DiscoveryOptions)
            prefixes = () if discovery is None else discovery.prefixes
            describer = Describer(settings.config.domain, proxy is not None and proxy.all_containers, prefixes)
            self._watcher = ContainerWatcher(docker, describer, self._report, self._log)
        elif self._has_facts:
            self._report(ContainersListed(()))

    async def run(self) -> None:
        """Watch until cancelled."""
        if self._watcher is not None:
            await self._watcher.run()

    async def close(self, *, is_final: bool = False) -> None:
        """Cancel pending requests to Docker."""
        if self._watcher is not None:
            await self._watcher.close()

    async def _starting(self, request: web.Request) -> web.Response:
        """Describe a container from its on-disk configuration, which the form has as JSON."""
        try:
            if self._watcher is not None:
                self._watcher.starting(str((await request.post())["container"]), request.match_info["endpoint"])
        except (ValueError, LookupError) as error:
            return web.Response(status=400, text=f"invalid configuration of a container: {error!r}\n")
        return web.Response(status=204)


class ContainerWatcher(EventWatcher):
    """Watches the containers of one daemon."""

    KINDS = ("container", "network")
    ACTIONS = (
        *("create", "start", "kill", "die", "destroy", "rename", "pause", "unpause", "health_status"),
        *("connect", "disconnect"),
    )

    def __init__(self, docker: Docker, describer: Describer, report: Report, log: WriteLog) -> None:
        # The proxy and the plugin already warn while Docker is down.
        super().__init__(docker, lambda _level, text: log(LogLevel.DEBUG, text))
        self._describer = describer
        self._report = report
        self._signals: dict[str, OrderedSet[int]] = {}
        """The signals that Docker has sent to each container since it started."""
        self._networks: dict[str, Network] = {}
        self._networks_lock = asyncio.Lock()

    async def look(self) -> None:
        """Read all containers again. Any may have restarted since it got a signal. Raises: RequestError."""
        containers = await self._docker.existing()
        self._signals.clear()
        self._networks.clear()
        self._report(ContainersListed(containers))
        for container in containers:
            self.begin(self._inspect, container)

    def on_event(self, event: DockerEvent) -> None:
        """Inspect the container that an event concerns."""
        container, number = event.identity, str(event.attributes.get("signal"))
        if event.kind == "network":
            container = event.attributes.get("container", "")
            if event.action in ("create", "destroy"):
                self._networks.clear()
        elif event.action == "kill" and number.isdecimal():
            self._signals.setdefault(container, OrderedSet()).add(int(number))
        elif event.action in ("start", "die", "destroy"):
            self._signals.pop(container, None)
        if container:
            self.begin(self._inspect, container)

    def starting(self, stored_json: str, endpoint: str) -> None:
        """Describe a container that is joining one of our networks. Raises: ValueError."""
        document = json.loads(stored_json)
        if not isinstance(document, dict) or not isinstance(document.get("Config"), dict):
            raise ValueError("it has no object Config")
        stored = parse_container(document)
        if not DOCKER_ID.fullmatch(stored.id) or not DOCKER_ID.fullmatch(endpoint):
            raise ValueError("the ID of the container or endpoint is malformed")
        description = self._describer.describe_stored(stored, endpoint)
        # Inspecting a running container gives more than its configuration does.
        if not (self.is_connected and is_running(stored)):
            self._report(ContainerInspected(description))
        if self.is_connected:
            self.begin(self._inspect, description.id)

    async def _inspect(self, container: str) -> None:
        try:
            inspected = await self._docker.container(container)
        except Missing:
            self._report(ContainerMissing(container))
            return
        networks = {name: await self._network(name) for name in inspected.networks}
        self._report(
            ContainerInspected(self._describer.describe(inspected, networks, self._signals.get(container, ())))
        )

    async def _network(self, name: str) -> Network:
        if name in BUILTIN_NETWORKS:
            return Network()
        async with self._networks_lock:
            if name not in self._networks:
                details = await self._docker.network(name)
                # The plugin removes its network when it stops, and stopped containers keep the name.
                is_ours = name == DOCKER_NETWORK if details is None else details.get("Driver") in (DRIVER, MESH_DRIVER)
                self._networks[name] = Network(is_ours, bool((details or {}).get("Internal")))
            return self._networks[name]


def _docker_of(settings: Settings) -> Docker | None:
    """Return the client for the daemon that the plugin or the proxy serves; None if there is none.

    Raises: StartError.
    """
    plugin, proxy = settings.of(PluginOptions), settings.proxy
    if plugin is not None and plugin.docker:
        return Docker(plugin.docker, only_if_running=True)
    try:
        return None if proxy is None else Docker(proxy.docker, tls_contexts(proxy)[1], only_if_running=True)
    except ProxyError as error:
        raise StartError(str(error)) from error

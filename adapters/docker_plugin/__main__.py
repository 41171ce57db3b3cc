"""Entry point of the Docker plugin: `python -m adapters.docker_plugin OPTIONS [SETUP]`.

It wires up the drivers, their HTTP servers and the watcher. When the agent starts it, SETUP has the parameters of
its control socket, standard input is the connection to the agent, and the process outlives agent restarts
(`adapters/shared/children/control_socket.py`). Inside a Docker managed plugin (`managed_plugin.py`), it gets no SETUP
and exits on a signal.
"""

import asyncio
import contextlib
import signal
import socket
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

from adapters.docker_plugin.event_watcher import Watch
from adapters.docker_plugin.ipam_driver import IpamDriver
from adapters.docker_plugin.joins import Joins
from adapters.docker_plugin.named_driver import NamedNetworkDriver
from adapters.docker_plugin.network_driver import NetworkDriver
from adapters.docker_plugin.networks import DefaultNetwork, Networks
from adapters.docker_plugin.request_fields import Body, PluginError
from adapters.docker_plugin.server import PluginServer, methods_of
from adapters.shared.agent_client import Agent, AgentTimeouts
from adapters.shared.children.asyncio_service import HelperService, first_of
from adapters.shared.children.control_socket import Setup, connection_of_parent, setup_of
from adapters.shared.docker.client import Docker
from adapters.shared.docker.networks import NAMED_DRIVER
from adapters.shared.docker.plugin_listener import ListenError, open_listener
from adapters.shared.http_client import RequestError
from adapters.shared.jobs import JobFailures, keep_running
from adapters.shared.log import ChildLog
from adapters.shared.options.docker_plugin import LOCAL, PluginOptions, from_text
from core.log_level import LogLevel
from core.ordered_set import OrderedSet

SET_UP_S = 10.0
"""How long agent startup waits for Docker to create the default network."""
AGENT_TIMEOUTS = AgentTimeouts(restart_s=0.0, answer_s=5.0, address_s=20.0)
"""Every request has a timeout, because Docker and its user would otherwise wait forever."""
MANAGED_AGENT_TIMEOUTS = AGENT_TIMEOUTS._replace(restart_s=10.0)
"""The managed plugin starts its agent at the same time as the driver, and restarts it, so requests wait for it."""
DOCKER_TIMEOUT_S = 10.0
OPTIONS_TIMEOUT_S = 2.0
"""The timeout for fetching a network's description, while Docker is waiting for our response."""
PEERS_S = 5.0
"""The interval for polling the swarm's nodes."""

_log = ChildLog("plugin")
_write_log = _log.write


class Plugin:
    """All drivers for one Docker daemon."""

    def __init__(self, options: PluginOptions) -> None:
        self._options = options
        self._ending = asyncio.Event()

    def end(self) -> None:
        """Make `run` return soon."""
        self._ending.set()

    async def run(self, parent: socket.socket | None, setup: Setup | None) -> None:
        """Serve Docker until this process must exit. `parent` is the connection to the agent that started it.

        Raises: ListenError.
        """
        options = self._options
        listeners = {} if setup is None else setup.inherited()
        for driver in options.drivers:
            if driver.socket not in listeners:
                path = Path(driver.socket)
                listeners[driver.socket] = socket.socket(fileno=driver.fd) if driver.fd >= 0 else open_listener(path)
        agent = Agent(options.agent, MANAGED_AGENT_TIMEOUTS if parent is None else AGENT_TIMEOUTS)
        docker = Docker(options.docker or "unix:///", timeout_s=DOCKER_TIMEOUT_S, only_if_running=True)
        networks = Networks(Path(options.state) if options.state else None, _write_log)
        subnet = options.subnet if options.network else ""
        drivers = tuple(driver.name for driver in options.drivers)
        default = DefaultNetwork(docker, _write_log, drivers=drivers, subnet=subnet, ip_range=options.ip_range)
        watch = Watch(docker, agent, networks, _write_log, default=default)
        service = joins = None
        if parent is not None and setup is not None:
            service = HelperService(parent, setup, lambda: listeners, watch.on_new_agent)
            service.report_job_failures(_write_log)
            watch.on_problems = service.set_problems
            # The agent of the managed plugin does not follow Docker's containers.
            if options.docker:
                joins = Joins(
                    docker, agent, networks, _write_log, is_api_up=lambda: watch.is_connected, gateway=watch.gateway
                )
        else:
            asyncio.get_running_loop().set_exception_handler(JobFailures(_write_log).handle)
        servers = self._servers(agent, docker, networks, watch, default, joins)
        for server, driver in zip(servers, options.drivers, strict=True):
            server.on_unanswered, server.on_refused = watch.on_unanswered, watch.on_refused
            if joins is not None:
                server.on_client = joins.set_daemon_pid
            await server.start(listeners[driver.socket])
        tasks: list[Coroutine[Any, Any, object]] = [self._ending.wait()]
        if service is not None:
            tasks += [service.leaving.wait(), self._begin(service, watch)]
        if options.docker:
            tasks.append(watch.run())
            if options.find_peers:
                tasks.append(keep_running("finding the swarm's nodes", lambda: self._find_peers(agent, docker)))
        try:
            await first_of(*tasks)
            await watch.close()
            if service is not None and service.ending.is_set() and options.docker:
                await default.remove()
        finally:
            has_successor = service is not None and service.has_successor and service.leaving.is_set()
            await asyncio.gather(*(server.close(has_successor=has_successor) for server in servers))
            if service is not None:
                service.close()

    async def _begin(self, service: HelperService, watch: Watch) -> None:
        """Report that the plugin is ready, when Docker has the default network or `SET_UP_S` have passed."""
        if self._options.docker:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SET_UP_S):
                    await watch.is_set_up.wait()
        service.begin()
        await service.leaving.wait()

    def _servers(
        self,
        agent: Agent,
        docker: Docker,
        networks: Networks,
        watch: Watch,
        default: DefaultNetwork,
        joins: Joins | None,
    ) -> list[PluginServer]:
        options = self._options

        async def inspect(network: str) -> Body:
            details = None
            if options.docker:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(OPTIONS_TIMEOUT_S):
                        details = await docker.network(network)
            if details is None:
                raise PluginError("Docker does not describe the network")
            return details

        async def on_discovered(peer: str) -> None:
            if options.find_peers:
                await agent.connect(peer)

        servers = []
        for driver in options.drivers:
            is_named = driver.name == NAMED_DRIVER
            network = (NamedNetworkDriver if is_named else NetworkDriver)(
                driver.scope,
                agent,
                networks,
                inspect=inspect,
                multicast=options.multicast or is_named,
                free_later=watch.free_later,
                on_discovered=on_discovered,
                log=_write_log,
                joins=joins,
            )
            ipam = IpamDriver(agent, options.subnet, watch.free_later, networks, default.remedy)
            methods = methods_of(network, ipam if driver.scope == LOCAL and not is_named else None)
            servers.append(PluginServer(Path(driver.socket), methods, _write_log))
        return servers

    async def _find_peers(self, agent: Agent, docker: Docker) -> None:
        """Instruct the agent to connect to each swarm node, once per node."""
        known: OrderedSet[str] = OrderedSet()
        while True:
            try:
                for peer in await docker.swarm_peers():
                    if peer not in known:
                        await agent.connect(peer)
                        known.add(peer)
                        _write_log(LogLevel.INFO, f"connecting to swarm node {peer}")
            except RequestError as error:
                _write_log(LogLevel.DEBUG, f"cannot list the swarm's nodes yet: {error}")
            await asyncio.sleep(PEERS_S)


async def _main(options: PluginOptions, parent: socket.socket | None, setup: Setup | None) -> None:
    _log.set_level(options.log_level)
    plugin = Plugin(options)
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, plugin.end)
    await plugin.run(parent, setup)


def main() -> int:
    """Read the options and run the plugin; return the exit status."""
    setup, parent = None, None
    if len(sys.argv) > 2:
        setup, parent = setup_of(sys.argv[2]), connection_of_parent()
    try:
        asyncio.run(_main(from_text(sys.argv[1]), parent, setup))
    except ListenError as error:
        print(error, file=sys.stderr, flush=True)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())

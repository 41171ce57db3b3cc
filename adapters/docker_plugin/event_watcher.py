"""The Docker plugin's event watcher, which follows Docker's networks. The agent follows the containers. The watcher:

- learns the names of the networks, because requests to the driver carry only their IDs, and raises alarms about them;
- recreates the default network when that network is removed, or has the subnet of an earlier range;
- reports published ports that are open because the gateway bridge lacks the daemon's defaults;
- releases the addresses and interfaces that Docker no longer uses;
- retries the restarts that the plugin has refused or missed.

Docker may hold locks while it waits for a response from the plugin. During that time, the watcher sends Docker only
queries that take no lock, because any other query would block.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from adapters.docker_plugin.failed_starts import FailedStarts
from adapters.docker_plugin.gateway import Gateway
from adapters.docker_plugin.ipam_alarm import ipam_alarms
from adapters.docker_plugin.ipam_driver import HOLDER
from adapters.docker_plugin.networks import NAME, DefaultNetwork, Networks, reserved_addresses
from adapters.shared.agent_client import Agent
from adapters.shared.docker.client import Docker, DockerEvent
from adapters.shared.docker.events import EventWatcher
from adapters.shared.host_network import mtu_of
from core.containers.docker_leftovers import YOUNG_S, DockerResources, find_leftovers
from core.defaults import ENDPOINT, IFNAME
from core.health.diagnostic import ReportedProblem
from core.kernel.ifnames_and_macs import inner_ifname
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet

REFUSAL_DELAYS_S = (2.0, 30.0)
"""When to look for a refused container. Docker lists it as exited only after its cleanup, which may be slow."""
SWEEP_AGAIN_S = YOUNG_S + 2
"""The delay of a further sweep. It also covers what the agent allocated just after the previous one."""


class Watch(EventWatcher):
    """Watches one Docker daemon for one agent."""

    KINDS = ("network", "container")
    ACTIONS = ("create", "destroy", "disconnect", "start", "update")

    def __init__(
        self, docker: Docker, agent: Agent, networks: Networks, log: WriteLog, *, default: DefaultNetwork
    ) -> None:
        super().__init__(docker, log)
        self._agent = agent
        self._networks = networks
        self._default = default
        self._missing_since_s: Mapping[str, float] = {}
        self._failed = FailedStarts(docker, agent, networks, log)
        self.gateway = Gateway(docker, log)
        self._gateway_problems: tuple[ReportedProblem, ...] = ()
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._network_problems: tuple[ReportedProblem, ...] = ()
        self._now_s = time.time
        self._has_unanswered = False
        self.is_set_up = asyncio.Event()
        """Set when the default network was created, or the first attempt has failed."""
        self.on_problems: Callable[[Iterable[ReportedProblem]], None] = lambda _: None
        """Called with the current problems whenever they may have changed."""

    def free_later(self, resource: str = "") -> None:
        """Schedule a sweep. `resource` is an endpoint or address that could not be freed. Raises: PluginError."""
        if resource:
            self._networks.free_later(resource, self._now_s())
        # The first resync sweeps anyway, and there is nothing to sweep without Docker.
        if self.is_set_up.is_set():
            self.begin(self._sweep)

    def on_unanswered(self) -> None:
        """Sweep twice, because the agent may yet allocate for a failed request. Docker never releases that."""
        self._has_unanswered = True
        self.free_later()

    def on_refused(self) -> None:
        """Look for the container of a request that has failed."""
        for delay_s in REFUSAL_DELAYS_S if self.is_set_up.is_set() else ():
            self._start_failed_later(f"refusal/{delay_s}", delay_s)

    def on_new_agent(self) -> None:
        """Sweep again, because a new agent may have missed changes."""
        self.free_later()
        if self.is_set_up.is_set():
            self._failed.skip_backoff()
            self.begin(self._start_failed)

    async def look(self) -> None:
        """Create the default network if it is missing, then read the networks, and schedule a sweep.

        Raises: DockerError.
        """
        try:
            self._networks.set_docker_directory(str((await self._docker.info()).get("DockerRootDir") or ""))
            await self.gateway.read_defaults()
            await self._default.create()
            # Containers may start as soon as the plugin is set up.
            self.is_connected = True
        finally:
            self.is_set_up.set()
        self.free_later()
        self.begin(self._read_networks)
        self.begin(self._check_gateway)
        self.begin(self._start_failed)

    def on_event(self, event: DockerEvent) -> None:
        """Schedule the jobs that an event may require."""
        if self.gateway.defaults:
            self.begin(self._check_gateway)
        if event.kind == "container":
            if event.identity in self._failed.refusals:
                self.begin(self._start_failed)
            return
        if event.action == "destroy" and event.attributes.get("name") == NAME:
            self.begin(self._restore_default)
        if event.action != "disconnect" or self._default.outdated:
            self.begin(self._read_networks)

    async def close(self) -> None:
        """Cancel all timers and jobs."""
        self.is_set_up.clear()
        for timer in self._timers.values():
            timer.cancel()
        await super().close()

    async def _read_networks(self, _: str) -> None:
        networks = await self._docker.networks()
        default = next((network for network in networks if network.get("Name") == NAME), None)
        outdated = self._default.outdated = default if default and self._default.is_outdated(default) else None
        self._networks.set_descriptions(networks)
        self._network_problems = (*self._default.problems(default), *ipam_alarms(networks))
        self._report_problems()
        if outdated and not outdated.get("Containers"):
            # The event of its removal has the new one created.
            await self._docker.remove_network(str(outdated["Id"]))

    async def _check_gateway(self, _: str) -> None:
        self._gateway_problems = await self.gateway.problems()
        self._report_problems()

    async def _restore_default(self, _: str) -> None:
        await self._default.create()

    async def _start_failed(self, _: str) -> None:
        try:
            await self._failed.refresh()
            self._report_problems()
            delay_s = await self._failed.retry()
        finally:
            self._report_problems()
        if delay_s is not None:
            self._start_failed_later("backoff", delay_s)

    def _start_failed_later(self, timer: str, delay_s: float) -> None:
        if timer in self._timers:
            self._timers[timer].cancel()
        self._timers[timer] = asyncio.get_running_loop().call_later(delay_s, self.begin, self._start_failed)

    def _report_problems(self) -> None:
        self.on_problems((*self._network_problems, *self._gateway_problems, *self._failed.problems()))

    async def _sweep(self, _: str = "") -> None:
        """Release the agent's addresses and interfaces that Docker no longer knows."""
        failed = self._networks.to_be_freed()
        leases = [lease for lease in await self._agent.leases() if lease.holder.startswith(HOLDER)]
        endpoints = {
            name.removeprefix(ENDPOINT): [cidr.partition("/")[0] for cidr in cidrs]
            for name, (_mac, *cidrs) in (await self._agent.attached()).items()
            if name.startswith(ENDPOINT)
        }
        joined = await self._agent.joined()
        # All networks are read, because a driver does not know its own name in Docker.
        addresses, known = in_use_on(await self._docker.networks())
        returned = {item: at_s for item, at_s in joined.items() if _is_on_host(item)}
        docker = DockerResources(known, addresses, failed, returned)
        leftovers = find_leftovers(endpoints, leases, docker, self._missing_since_s, self._now_s())
        self._missing_since_s = leftovers.missing_since_s
        for endpoint in leftovers.endpoints:
            await self._agent.gone(ENDPOINT + endpoint)
            self._log(LogLevel.INFO, f"removed the interface of endpoint {endpoint[:12]}, which Docker no longer has")
        for lease in leftovers.leases:
            await self._agent.free(lease.holder, lease.address)
            self._log(LogLevel.INFO, f"released {lease.address}, which Docker no longer uses")
        self._networks.clear_pending_releases(failed)
        if self._has_unanswered or not leftovers.is_complete:
            self._has_unanswered = False
            asyncio.get_running_loop().call_later(SWEEP_AGAIN_S, self.free_later)


def in_use_on(networks: Iterable[Mapping[str, Any]]) -> tuple[OrderedSet[str], OrderedSet[str]]:
    """Return the IP addresses and the endpoint IDs that are in use on Docker's networks."""
    addresses: OrderedSet[str] = OrderedSet()
    endpoints: OrderedSet[str] = OrderedSet()
    for network in networks:
        addresses.add_all(reserved_addresses(network))
        for item in (network.get("Containers") or {}).values():
            endpoints.add(str(item.get("EndpointID")))
            addresses.add(str(item.get("IPv4Address") or "").partition("/")[0])
    return addresses, endpoints


def _is_on_host(endpoint: str) -> bool:
    """When a container leaves, Docker moves its interface back to the host, under its original name."""
    return mtu_of(inner_ifname(ENDPOINT + endpoint, IFNAME)) > 0

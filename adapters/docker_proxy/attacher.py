"""Attaches running Docker containers to the network, and tells the agent when containers have ended.

Whoever learns that a container may have started calls `ensure`: after an event, after an answer to `docker start`, or
at the proxy's own start. Whoever learns that it may have ended calls `ended`. Both ask Docker for the present state and
do not rely on the event. Calls for one container wait for each other. So they may come any number of times, in any
order.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from adapters.docker_proxy.container_output import say
from adapters.docker_proxy.create import has_shim, names_of, wanted_addresses
from adapters.docker_proxy.dns_resolver import BUILTIN_NETWORKS, write_resolver
from adapters.docker_proxy.named_addresses import bare
from adapters.docker_proxy.restore import Restorer
from adapters.shared.agent_client import Agent, NotRunning
from adapters.shared.container_ids import ENDPOINT
from adapters.shared.dns.container_resolv_conf_file import uses_our_server
from adapters.shared.docker.client import Docker, Missing
from adapters.shared.docker.dns_names import has_shared_hostname
from adapters.shared.docker.hosts import HostsError, hosts_text, write_hosts
from adapters.shared.docker.proxy import MOUNT, WAIT_NO_MULTICAST
from adapters.shared.docker.sandbox import namespace_of
from adapters.shared.docker.stuck import Stuck, fail_if_stuck
from adapters.shared.docker.workload import workload_form
from adapters.shared.http_client import RequestError
from adapters.shared.options.docker_proxy import ProxyOptions
from core.ipam.obstacles import Obstacle
from core.log_level import LogLevel, WriteLog

HOST = "host"
"""Network mode of containers without a network of their own."""
FAILURES_MAX = 1024
"""Stored at once; callers ask for a failure within moments."""


class AttachError(Exception):
    """A container cannot be on the network; the text says why."""


@dataclass(slots=True)
class Entry:
    """One container that runs."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while something is done for it."""
    ending: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held from the look whether it has ended until the agent has heard of it, which the next life waits for."""
    pid: int = 0
    """Its first process when it was attached; 0 if it is not."""
    addresses: tuple[str, ...] = ()
    """CIDRs."""
    waiting: int = 0
    """Callers that hold the entry."""


class Attacher:
    """All containers of one daemon."""

    def __init__(self, docker: Docker, agent: Agent, options: ProxyOptions, note: WriteLog) -> None:
        self._docker = docker
        self._agent = agent
        self._options = options
        self._note = note
        self._restorer = Restorer(agent, self._pid, note)
        self._entries: dict[str, Entry] = {}
        self._failures: dict[str, tuple[int, str]] = {}
        """Of containers by id: a number, and why they are not on the network."""
        self._prepared: dict[str, list[str]] = {}
        """Bare addresses of containers that are about to start, by id."""
        self.moment = 0
        """The number of the latest failure."""

    async def ensure(self, name: str) -> tuple[str, ...]:
        """See that a container, by name or id, is on the network if it runs and wants it; return its addresses.

        Raises: AttachError, with the container as it was; RequestError when the daemon does not answer.
        """
        found = await self._docker.container(name)
        container = str(found["Id"])
        try:
            return await self._ensure(container, found)
        except AttachError as error:
            self.moment += 1
            self._failures.pop(container, None)
            self._failures[container] = self.moment, str(error)
            if len(self._failures) > FAILURES_MAX:
                del self._failures[next(iter(self._failures))]
            raise

    async def prepare(self, found: Mapping[str, Any]) -> None:
        """Have the addresses of a container ready by the time it runs, because to find out who uses them takes a while.

        `found` is what the daemon knows of it. What fails here will be said when it is attached.
        """
        addresses = self.wants(found)
        if addresses is None or found["State"]["Pid"]:
            return
        container = str(found["Id"])
        with contextlib.suppress(RequestError):
            self._prepared[container] = await self._find_addresses(container, addresses)

    async def not_started(self, container: str) -> None:
        """Give back what was prepared for a container that did not start. Raises: RequestError."""
        self._prepared.pop(container, None)
        with self._entry(container) as entry:
            async with entry.ending:
                # Another request may have started it.
                if not await self._pid(container):
                    await self._agent.free(container)

    async def ensure_started(self, container: str, since: int) -> None:
        """See that a container, by id, that has just been started is on the network; `since` is the moment before that.

        Who heard of its start first may have failed and killed it already. Raises: AttachError, RequestError.
        """
        try:
            # It may have run, and have been removed at its end.
            with contextlib.suppress(Missing):
                if await fail_if_stuck(self._agent, container, self.ensure(container)):
                    return
        except Stuck as error:
            await self.tell(container, f"killing this container, because it cannot be attached: {error}")
            raise AttachError(str(error)) from error
        moment, text = self._failures.pop(container, (0, ""))
        if moment > since:
            raise AttachError(text)

    async def _ensure(self, container: str, found: Mapping[str, Any]) -> tuple[str, ...]:
        if found["HostConfig"].get("NetworkMode") == HOST:
            return ()
        with self._entry(container) as entry:
            is_waiting = entry.lock.locked()
            async with entry.lock:
                if is_waiting and entry.pid != found["State"]["Pid"]:
                    # It may have changed while another caller was at it.
                    found = await self._docker.container(container)
                return await self._ensure_alone(entry, found)

    async def _ensure_alone(self, entry: Entry, found: Mapping[str, Any]) -> tuple[str, ...]:
        pid = int(found["State"]["Pid"])
        if not pid:
            return ()
        if entry.pid == pid:
            return entry.addresses
        async with entry.ending:
            # The agent would take the end of its previous incarnation for that of this one.
            if entry.pid:
                await self._agent.gone(str(found["Id"]))
                entry.pid = 0
        addresses = self.wants(found)
        entry.addresses = () if addresses is None else await self._attach(found, pid, addresses)
        await self._restorer.restore(found)
        await self._label_endpoints(found)
        entry.pid = pid
        return entry.addresses

    async def _label_endpoints(self, found: Mapping[str, Any]) -> None:
        """Publish the labels of a container for its interfaces on Docker's own networks, if these are weave's.

        Docker's plugins are not told whose interface they make, so this comes a moment later. Raises: RequestError.
        """
        networks = (found.get("NetworkSettings") or {}).get("Networks") or {}
        endpoints = [str(one.get("EndpointID") or "") for name, one in networks.items() if name not in BUILTIN_NETWORKS]
        if any(endpoints):
            names = [f"{ENDPOINT}{endpoint}" for endpoint in endpoints if endpoint]
            await self._agent.label(names, workload_form(found))

    async def ended(self, container: str) -> None:
        """See that a container that does not run any more is off the network. Raises: RequestError."""
        self._prepared.pop(container, None)
        with self._entry(container) as entry:
            async with entry.ending:
                # Not behind the other lock: this also ends whatever waits for an address.
                pid, is_there = await self._state(container)
                if not pid:
                    await self._agent.gone(container, is_removed=not is_there)
                    entry.pid = 0
            async with entry.lock:
                # An attachment may have reached the agent after the report that the container ended.
                if entry.pid and entry.pid != await self._pid(container):
                    await self._agent.gone(container, is_removed=not is_there)
                    entry.pid = 0

    def forget(self) -> None:
        """Ask the agent again for everything, whatever a former one has said."""
        for container, entry in tuple(self._entries.items()):
            entry.pid = 0
            if not entry.waiting:
                del self._entries[container]

    async def named(self, container: str) -> None:
        """See that a running container, by id, has the names that the daemon has for it now. Raises: RequestError."""
        with self._entry(container) as entry:
            async with entry.lock:
                # Not before an attachment under way, which brings the names of when it began.
                found = await self._docker.container(container)
                pid = int(found["State"]["Pid"])
                if not pid or self.wants(found) is None:
                    # Names of those that were attached by hand are given by hand.
                    return
                await self._agent.name(container, names_of(found, self._options))
        if await self._pid(container) != pid:
            # Its end may have been told before.
            await self.ended(container)

    async def connected(self, container: str) -> None:
        """Point a container at our DNS server again: Docker rewrites `resolv.conf` when it connects a network.

        Raises: RequestError.
        """
        found = await self._docker.container(container)
        if found["State"]["Pid"] and self.wants(found) is not None:
            await self._write_resolver(found)

    async def describe(self, name: str) -> tuple[str, str, int] | None:
        """Return MAC, address and prefix length of a container, once what is under way is done; None if it has none.

        Raises: AttachError, RequestError.
        """
        if not await self.ensure(name):
            return None
        container = str((await self._docker.container(name))["Id"])
        mac, *addresses = (await self._agent.attached()).get(container, ("",))
        if not addresses:
            return None
        address, _, prefix = addresses[0].partition("/")
        return mac, address, int(prefix)

    async def tell(self, container: str, text: str) -> None:
        """Write a line into the log of a running container. Raises: RequestError."""
        try:
            if pid := await self._pid(container):
                say(pid, text)
        except OSError as error:
            self._note(LogLevel.WARNING, f"cannot write to the log of container {container[:12]}: {error}")

    async def kill(self, container: str) -> None:
        """Kill the first process of a container: its restart policy may try again. Raises: RequestError."""
        pid = await self._pid(container)
        if not pid:
            return
        with contextlib.suppress(ProcessLookupError):
            fd = os.pidfd_open(pid)
            try:
                # Still the same process: else the pid may have passed to a stranger before it was opened.
                if await self._pid(container) == pid:
                    signal.pidfd_send_signal(fd, signal.SIGKILL)
            finally:
                os.close(fd)

    async def name_server(self) -> str:
        """Return the address that containers ask for names; empty when there is none. Raises: NotRunning."""
        try:
            return await self._agent.name_server()
        except NotRunning:
            # Without a name server the container could resolve no names for its whole life.
            raise
        except RequestError as error:
            self._note(LogLevel.WARNING, f"cannot get the DNS server's address for new containers: {error}")
            return ""

    def wants(self, found: Mapping[str, Any]) -> tuple[str, ...] | None:
        """Return the addresses that a container wants; None if it is left alone."""
        network, environment = str(found["HostConfig"].get("NetworkMode") or ""), found["Config"].get("Env") or ()
        if has_shim(found):
            # The shim waits for the network, so the options from the container's creation count.
            return wanted_addresses(network, environment, by_default=True)
        if not self._options.all_containers:
            return None
        return wanted_addresses(network, environment, by_default=self._options.default_ipalloc and network != "none")

    def is_attached(self, container: str) -> bool:
        """Return whether a container, by id, was attached and has not been seen to exit."""
        return container in self._entries and self._entries[container].pid != 0

    def must_wait(self, found: Mapping[str, Any]) -> bool:
        """Say whether a program run in a container must wait for the network, and can."""
        entry = self._entries.get(str(found["Id"]))
        is_attached = entry is not None and entry.pid != 0 and entry.pid == int(found["State"]["Pid"])
        return bool(_shim_of(found)) and self.wants(found) is not None and not is_attached

    async def _pid(self, container: str) -> int:
        """Return the first process of a container; 0 if it does not run. Raises: RequestError."""
        return (await self._state(container))[0]

    async def _state(self, container: str) -> tuple[int, bool]:
        """Return the first process of a container, 0 if it does not run, and whether it exists. Raises: DockerError."""
        try:
            return int((await self._docker.container(container))["State"]["Pid"]), True
        except Missing:
            return 0, False

    async def _attach(self, found: Mapping[str, Any], pid: int, addresses: tuple[str, ...]) -> tuple[str, ...]:
        container = str(found["Id"])
        try:
            await self._end_predecessors(container, addresses)
            # Other hosts are waited for without a limit: Docker may have started the container at boot.
            text = await fail_if_stuck(self._agent, container, self._connect(found, addresses), (Obstacle.FULL,))
        except NotRunning:
            # The container waits for the network, and the watcher will try again.
            raise
        except RequestError as error:
            with contextlib.suppress(RequestError):
                await self._agent.free(container)
            if await self._pid(container) != pid:
                # The container has ended meanwhile, so there is nothing to report.
                return ()
            raise AttachError(str(error)) from error
        return tuple(text.split())

    async def _end_predecessors(self, container: str, addresses: tuple[str, ...]) -> None:
        """Report the end of containers that had one of these addresses, in case its event is late."""
        for address in bare(addresses):
            for other, entry in tuple(self._entries.items()):
                if other != container and address in bare(entry.addresses):
                    async with entry.ending:
                        if not await self._pid(other):
                            await self._agent.gone(other)

    async def _connect(self, found: Mapping[str, Any], addresses: tuple[str, ...]) -> str:
        if self._options.dns_domain:
            # The shim holds the container's program until the interface is up.
            await self._agent.wait_for_dns()
        await self._write_resolver(found)
        multicast = self._options.multicast_route
        if has_shim(found):
            # The path of Weave Net's shim, a volume, does not tell whether it waits for the route.
            if not _shim_of(found).endswith("/_data"):
                multicast = not _shim_of(found).endswith(f"/{WAIT_NO_MULTICAST}")
            if self._options.rewrite_hosts:
                await self._write_hosts(found, addresses)
        return await self._agent.attach(
            str(found["Id"]),
            namespace_of(found),
            addresses,
            multicast=multicast,
            names=names_of(found, self._options),
            workload=workload_form(found),
        )

    async def _write_resolver(self, found: Mapping[str, Any]) -> None:
        if self._options.without_dns or not self._options.dns_domain or not (server := await self.name_server()):
            return
        try:
            write_resolver(found, server, self._options.dns_domain)
        except HostsError as error:
            self._note(LogLevel.WARNING, f"cannot update resolv.conf of container {found['Id'][:12]}: {error}")

    async def _write_hosts(self, found: Mapping[str, Any], addresses: tuple[str, ...]) -> None:
        """Write the file before the interface comes: the container's program may read it at once."""
        container, config = str(found["Id"]), found["Config"]
        # The container waits for this, so what is known is not asked again.
        bare = self._prepared.pop(container, None) or await self._find_addresses(container, addresses)
        is_shared = bool(names_of(found, self._options)) and has_shared_hostname(found, self._options.dns_domain)
        hostname, domain = str(config["Hostname"]), str(config.get("Domainname") or "")
        text = hosts_text(hostname, domain, bare, is_left_to_dns=is_shared and uses_our_server(found))
        try:
            write_hosts(str(found["HostsPath"]), container, text)
        except HostsError as error:
            self._note(LogLevel.WARNING, f"cannot update /etc/hosts of container {container[:12]}: {error}")

    async def _find_addresses(self, container: str, addresses: tuple[str, ...]) -> list[str]:
        """Return the bare addresses that a container will get for those it wants. Raises: RequestError."""
        cidrs: list[str] = []
        for text in addresses:
            kind, _, rest = text.rpartition(":") if text.startswith(("net:", "ip:")) else ("", "", text)
            subnet = "" if rest == "default" else rest
            cidrs += await self._agent.allocate(container, subnet) if kind == "net" else (rest,)
        return [cidr.partition("/")[0] for cidr in cidrs]

    @contextlib.contextmanager
    def _entry(self, container: str) -> Iterator[Entry]:
        entry = self._entries.setdefault(container, Entry())
        entry.waiting += 1
        try:
            yield entry
        finally:
            entry.waiting -= 1
            if not entry.pid and not entry.waiting:
                self._entries.pop(container, None)


def _shim_of(found: Mapping[str, Any]) -> str:
    """Return the directory that a container has its shim from; empty if it has none."""
    mounts = found.get("Mounts") or ()
    return next((str(item.get("Source") or "") for item in mounts if item.get("Destination") == MOUNT), "")

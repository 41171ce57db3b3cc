"""Attaches running Docker containers to the network, and reports exited containers to the agent.

Call `ensure` whenever a container may have started: after an event, after a `docker start` response, or at proxy
startup. Call `ended` whenever it may have exited. Both are idempotent and level-triggered: they inspect the container
instead of trusting the event. Calls for the same container are serialised, so their order does not matter.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

from adapters.docker_proxy.container_output import write_line
from adapters.docker_proxy.dns_resolver import other_servers, relay_for, write_resolver
from adapters.docker_proxy.restore_on_restart import Restorer
from adapters.docker_proxy.rewrite_create import has_shim, names_of, wanted_addresses
from adapters.docker_proxy.static_addresses import bare
from adapters.shared.agent_client import Agent, NotRunning, Refused
from adapters.shared.dns.container_resolv_conf import dns_servers
from adapters.shared.dns.container_resolv_conf_file import uses_our_server
from adapters.shared.docker.client import Docker, Missing
from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.describer import named
from adapters.shared.docker.etc_hosts import HostsError, hosts_text, write_hosts
from adapters.shared.docker.proxy import MOUNT, WAIT_NO_MULTICAST
from adapters.shared.docker.sandbox import namespace_of
from adapters.shared.docker.stuck_allocations import Stuck, fail_if_stuck
from adapters.shared.docker.workload import workload_form
from adapters.shared.http_client import RequestError
from adapters.shared.options.docker_proxy import ProxyOptions
from adapters.shared.pidfd import pidfd_open, pidfd_send_signal
from core.containers.names import has_shared_hostname
from core.dns.queriers import RelayClient
from core.ipam.allocation.pending_reasons import Obstacle
from core.log_level import LogLevel, WriteLog

HOST = "host"
"""The network mode of containers that share the host's network namespace."""
OWN_LOOPBACK = "127.0.1.1"
"""What the hostname of a container without any address resolves to, as in Debian."""
FAILURES_MAX = 1024
"""Maximum number of remembered failures. Callers read a failure within moments."""


class AttachError(Exception):
    """A container cannot be attached; the message explains why."""


@dataclass(slots=True)
class Entry:
    """The attachment state of one running container."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Serialises operations on the container."""
    ending: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held from the exit check until the agent has been notified, so that a restart waits for that notification."""
    pid: int = 0
    """The container's init PID when it was attached; 0 if it is not attached."""
    addresses: tuple[str, ...] = ()
    """CIDRs."""
    waiting: int = 0
    """The reference count of this entry."""
    is_wanted: bool = False
    """The proxy attaches this container."""

    def is_outdated(self, cidrs: Sequence[str]) -> bool:
        """Return whether the container, which has these addresses now, has lost one, or has got one back."""
        return self.is_wanted and (
            any(cidr not in cidrs for cidr in self.addresses) or bool(cidrs and not self.addresses)
        )


class Attacher:
    """Tracks the attachments of one Docker daemon's containers."""

    def __init__(self, docker: Docker, agent: Agent, options: ProxyOptions, log: WriteLog) -> None:
        self._docker = docker
        self._agent = agent
        self._options = options
        self._log = log
        self._restorer = Restorer(agent, self._pid, log)
        self._entries: dict[str, Entry] = {}
        self._failures: dict[str, tuple[int, str]] = {}
        """The sequence number and message of the last attach failure, by container ID."""
        self._prepared: dict[str, list[str]] = {}
        """Preallocated IP addresses of containers that are about to start, by container ID."""
        self.moment = 0
        """The sequence number of the latest failure."""

    async def ensure(self, name: str) -> tuple[str, ...]:
        """Attach a container, by name or ID, if it is running and should be attached; return its addresses.

        Raises: AttachError, leaving the container unchanged; RequestError if the daemon does not respond.
        """
        inspected = await self._docker.container(name)
        container = inspected.id
        try:
            return await self._ensure(container, inspected)
        except AttachError as error:
            self.moment += 1
            self._failures.pop(container, None)
            self._failures[container] = self.moment, str(error)
            if len(self._failures) > FAILURES_MAX:
                del self._failures[next(iter(self._failures))]
            raise

    async def prepare(self, inspected: DockerContainer) -> None:
        """Preallocate a container's addresses while it starts, because duplicate address detection takes a while.

        Errors are ignored here, and reported when the container is attached.
        """
        addresses = self.wants(inspected)
        if addresses is None or inspected.state.pid:
            return
        container = inspected.id
        with contextlib.suppress(RequestError):
            self._prepared[container] = await self._resolve_addresses(container, addresses)

    async def not_started(self, container: str) -> None:
        """Release the addresses that were preallocated for a container that failed to start. Raises: RequestError."""
        self._prepared.pop(container, None)
        with self._entry(container) as entry:
            async with entry.ending:
                # Another request may have started it.
                if not await self._pid(container):
                    await self._agent.free(container)

    async def ensure_started(self, container: str, since: int) -> None:
        """Attach a container that has just started; `since` is the value of `sequence` before the start.

        The event watcher may already have failed to attach the container, and killed it. Raises: AttachError,
        RequestError.
        """
        try:
            # It may already have exited and been removed (`--rm`).
            with contextlib.suppress(Missing):
                if await fail_if_stuck(self._agent, container, self.ensure(container)):
                    return
        except Stuck as error:
            await self.log_to_container(container, f"killing this container, because it cannot be attached: {error}")
            raise AttachError(str(error)) from error
        sequence, message = self._failures.pop(container, (0, ""))
        if sequence > since:
            raise AttachError(message)

    async def _ensure(self, container: str, inspected: DockerContainer) -> tuple[str, ...]:
        if inspected.network_mode == HOST:
            return ()
        with self._entry(container) as entry:
            is_waiting = entry.lock.locked()
            async with entry.lock:
                if is_waiting and entry.pid != inspected.state.pid:
                    # The container may have restarted while another caller held the lock.
                    inspected = await self._docker.container(container)
                return await self._ensure_locked(entry, inspected)

    async def _ensure_locked(self, entry: Entry, inspected: DockerContainer) -> tuple[str, ...]:
        pid = inspected.state.pid
        if not pid:
            return ()
        if entry.pid == pid:
            return entry.addresses
        async with entry.ending:
            # Report the previous run's exit first, or the agent would attribute it to this run.
            if entry.pid:
                await self._agent.gone(inspected.id)
                entry.pid = 0
        addresses = self.wants(inspected)
        entry.is_wanted = addresses is not None
        entry.addresses = () if addresses is None else await self._attach(inspected, pid, addresses)
        await self._restorer.restore(inspected)
        entry.pid = pid
        return entry.addresses

    async def ended(self, container: str) -> None:
        """Detach a container if it is no longer running. Raises: RequestError."""
        self._prepared.pop(container, None)
        with self._entry(container) as entry:
            async with entry.ending:
                # Done without `entry.lock`, because this also cancels an attach that is waiting for an address.
                pid, exists = await self._state(container)
                if not pid:
                    await self._agent.gone(container, is_removed=not exists)
                    entry.pid = 0
            async with entry.lock:
                # An attachment may have reached the agent after the report that the container ended.
                if entry.pid and entry.pid != await self._pid(container):
                    await self._agent.gone(container, is_removed=not exists)
                    entry.pid = 0

    def forget(self) -> None:
        """Drop the cached attachments, so that they are all sent to a new agent."""
        for container, entry in tuple(self._entries.items()):
            entry.pid = 0
            if not entry.waiting:
                del self._entries[container]

    async def named(self, container: str) -> None:
        """Update the DNS names of a running container, by ID, for example after a rename. Raises: RequestError."""
        with self._entry(container) as entry:
            async with entry.lock:
                # Inspect under the lock, because an attach in progress would register the old names.
                inspected = await self._docker.container(container)
                pid = inspected.state.pid
                if not pid or self.wants(inspected) is None:
                    # The names of manually attached containers are managed manually.
                    return
                await self._agent.name(container, names_of(inspected, self._options))
        if await self._pid(container) != pid:
            # The exit may have been reported before the names were registered.
            await self.ended(container)

    async def connected(self, container: str) -> None:
        """Point a container at our DNS server again: Docker rewrites `resolv.conf` when it connects a network.

        Raises: RequestError.
        """
        inspected = await self._docker.container(container)
        if inspected.state.pid and self.wants(inspected) is not None:
            await self._write_resolver(inspected, (await self._agent.container_addresses()).get(container, ()))

    async def follow_addresses(self) -> None:
        """Update `/etc/hosts` of the containers whose addresses the agent or the user has replaced.

        Raises: RequestError.
        """
        if not any(entry.pid and entry.is_wanted for entry in self._entries.values()):
            return
        addresses = await self._agent.container_addresses()
        for container, entry in tuple(self._entries.items()):
            if entry.pid and entry.is_outdated(addresses.get(container, ())):
                with contextlib.suppress(Missing):
                    await self._follow(container)

    async def _follow(self, container: str) -> None:
        with self._entry(container) as entry:
            async with entry.lock:
                inspected = await self._docker.container(container)
                cidrs = (await self._agent.container_addresses()).get(container, ())
                if not entry.pid or entry.pid != inspected.state.pid or not entry.is_outdated(cidrs):
                    return
                entry.addresses = tuple(cidrs)
                if cidrs:
                    await self._write_resolver(inspected, cidrs)
                if has_shim(inspected) and self._options.rewrite_hosts:
                    self._write_hosts(inspected, _ips(cidrs) or [inspected.bridge_address or OWN_LOOPBACK])

    async def describe(self, name: str) -> tuple[str, str, int] | None:
        """Return a container's MAC, IP address and prefix length after any pending attach; None if it has none.

        Raises: AttachError, RequestError.
        """
        if not await self.ensure(name):
            return None
        container = (await self._docker.container(name)).id
        mac, *addresses = (await self._agent.attached()).get(container, ("",))
        if not addresses:
            return None
        address, _, prefix = addresses[0].partition("/")
        return mac, address, int(prefix)

    async def log_to_container(self, container: str, text: str) -> None:
        """Write a line to the log of a running container. Raises: RequestError."""
        try:
            if pid := await self._pid(container):
                write_line(pid, text)
        except OSError as error:
            self._log(LogLevel.WARNING, f"cannot write to the log of container {container[:12]}: {error}")

    async def kill(self, container: str) -> None:
        """Kill a container's init process, so that its restart policy still applies. Raises: RequestError."""
        pid = await self._pid(container)
        if not pid:
            return
        with contextlib.suppress(ProcessLookupError):
            fd = pidfd_open(pid)
            try:
                # Check again, because the PID may have been reused before the pidfd was opened.
                if await self._pid(container) == pid:
                    pidfd_send_signal(fd, signal.SIGKILL)
            finally:
                os.close(fd)

    async def dns_server(self) -> str:
        """Return the DNS server address for containers; empty if there is none. Raises: NotRunning."""
        try:
            return await self._agent.dns_server()
        except NotRunning:
            # Without a DNS server, the container could never resolve a name.
            raise
        except RequestError as error:
            self._log(LogLevel.WARNING, f"cannot get the DNS server's address for new containers: {error}")
            return ""

    def wants(self, inspected: DockerContainer) -> tuple[str, ...] | None:
        """Return the addresses that a container requests; None if it must not be attached."""
        network, environment = inspected.network_mode, inspected.env
        if has_shim(inspected):
            # The shim blocks until the container is attached, so the options in effect at its creation apply.
            return wanted_addresses(network, environment, by_default=True)
        if not self._options.all_containers:
            return None
        return wanted_addresses(network, environment, by_default=self._options.default_ipalloc and network != "none")

    def must_wait(self, inspected: DockerContainer) -> bool:
        """Return whether an exec in a container must run through the shim, to wait for the network."""
        entry = self._entries.get(inspected.id)
        is_attached = entry is not None and entry.pid != 0 and entry.pid == inspected.state.pid
        return bool(_shim_of(inspected)) and self.wants(inspected) is not None and not is_attached

    async def _pid(self, container: str) -> int:
        """Return a container's init PID; 0 if it is not running. Raises: RequestError."""
        return (await self._state(container))[0]

    async def _state(self, container: str) -> tuple[int, bool]:
        """Return a container's init PID, 0 if it is not running, and whether it exists. Raises: DockerError."""
        try:
            return (await self._docker.container(container)).state.pid, True
        except Missing:
            return 0, False

    async def _attach(self, inspected: DockerContainer, pid: int, addresses: tuple[str, ...]) -> tuple[str, ...]:
        container = inspected.id
        try:
            await self._release_predecessors(container, addresses)
            # Wait indefinitely for unreachable peers, because Docker may have started the container at boot.
            cidrs = await fail_if_stuck(self._agent, container, self._connect(inspected, addresses), (Obstacle.FULL,))
        except NotRunning:
            # The container keeps waiting for the network, and the watcher will retry.
            raise
        except RequestError as error:
            with contextlib.suppress(RequestError):
                await self._agent.free(container)
            if await self._pid(container) != pid:
                # The container has exited in the meantime, so there is nothing to report.
                return ()
            raise AttachError(str(error)) from error
        return tuple(cidrs.split())

    async def _release_predecessors(self, container: str, addresses: tuple[str, ...]) -> None:
        """Report the exit of containers that held one of these addresses, in case their event is delayed."""
        for address in bare(addresses):
            for other, entry in tuple(self._entries.items()):
                if other != container and address in bare(entry.addresses):
                    async with entry.ending:
                        if not await self._pid(other):
                            await self._agent.gone(other)

    async def _connect(self, inspected: DockerContainer, addresses: tuple[str, ...]) -> str:
        if self._options.dns_domain:
            # The shim blocks the container's entrypoint until the interface is up.
            await self._agent.wait_for_dns()
        container, options = inspected.id, self._options
        writes_hosts = has_shim(inspected) and options.rewrite_hosts
        ips: list[str] = []
        if writes_hosts or (self._sets_dns and other_servers(inspected, options.dns_domain)):
            # The container is blocked during this, so reuse the preallocated addresses.
            ips = self._prepared.pop(container, []) or await self._resolve_addresses(container, addresses)
        await self._write_resolver(inspected, ips)
        if writes_hosts:
            self._write_hosts(inspected, ips)
        multicast = self._options.multicast_route
        # Weave Net's shim is a volume, whose path does not show whether it waits for the multicast route.
        if has_shim(inspected) and not _shim_of(inspected).endswith("/_data"):
            multicast = not _shim_of(inspected).endswith(f"/{WAIT_NO_MULTICAST}")
        return await self._agent.attach(
            inspected.id,
            namespace_of(inspected),
            addresses,
            multicast=multicast,
            names=names_of(inspected, self._options),
            workload=workload_form(inspected),
        )

    @property
    def _sets_dns(self) -> bool:
        return not self._options.without_dns and bool(self._options.dns_domain)

    async def _write_resolver(self, inspected: DockerContainer, cidrs: Sequence[str]) -> None:
        if not self._sets_dns or not (server := await self.dns_server()):
            return
        container, domain = inspected.id, self._options.dns_domain
        servers = dns_servers(other_servers(inspected, domain), server)
        if relay := relay_for(inspected, server, domain):
            try:
                await self._agent.set_relay(container, replace(relay, client=RelayClient(tuple(cidrs))).to_text())
                servers = [relay.address]
            except Refused as error:
                self._log(LogLevel.WARNING, f"container {container[:12]} gets a list of DNS servers: {error}")
                with contextlib.suppress(Refused):
                    await self._agent.remove_relay(container)
        try:
            write_resolver(inspected, servers, domain)
        except HostsError as error:
            self._log(LogLevel.WARNING, f"cannot update resolv.conf of container {container[:12]}: {error}")

    def _write_hosts(self, inspected: DockerContainer, ips: Sequence[str]) -> None:
        """Write `/etc/hosts`, first before the interface appears, because the application may read it at once."""
        container, dns_domain = inspected.id, self._options.dns_domain
        is_shared = bool(names_of(inspected, self._options)) and has_shared_hostname(
            named(inspected, dns_domain), dns_domain
        )
        hostname, domain = inspected.hostname, inspected.domainname
        text = hosts_text(hostname, domain, ips, is_left_to_dns=is_shared and uses_our_server(inspected))
        try:
            write_hosts(inspected.hosts_path, container, text)
        except HostsError as error:
            self._log(LogLevel.WARNING, f"cannot update /etc/hosts of container {container[:12]}: {error}")

    async def _resolve_addresses(self, container: str, addresses: tuple[str, ...]) -> list[str]:
        """Resolve address requests to IP addresses, allocating them if necessary. Raises: RequestError."""
        cidrs: list[str] = []
        for text in addresses:
            kind, _, rest = text.rpartition(":") if text.startswith(("net:", "ip:")) else ("", "", text)
            subnet = "" if rest == "default" else rest
            cidrs += await self._agent.allocate(container, subnet) if kind == "net" else (rest,)
        return _ips(cidrs)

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


def _ips(cidrs: Sequence[str]) -> list[str]:
    return [cidr.partition("/")[0] for cidr in cidrs]


def _shim_of(inspected: DockerContainer) -> str:
    """Return the host directory from which a container's shim is mounted; empty if it has none."""
    return next((mount.source for mount in inspected.mounts if mount.destination == MOUNT), "")

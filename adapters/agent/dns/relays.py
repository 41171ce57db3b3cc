"""Opens the sockets of the DNS relays (`adapters/shared/dns/relay.py`), and passes them to the DNS server.

Only the DNS server keeps the sockets. Each connection to a server gets new ones, whose rules take precedence over those
of its predecessor. The settings are saved in the runtime directory, so that the next agent can do the same.

A relay lasts until it is removed or its network namespace is gone. Docker before 28 creates the namespace only after it
has called the plugin, so a thread polls for it: the event loop might be too busy to win the race against the container.
"""

import asyncio
import contextlib
import json
import os
import socket
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from aiohttp import web

from adapters.agent.http.form import read_form
from adapters.agent.part import AgentPart, Audience, Route, routes_for
from adapters.agent.runtimes.keyed_locks import KeyedLocks
from adapters.shared.atomic_file import atomic_write
from adapters.shared.container_ids import with_short_ids
from adapters.shared.dns.control import WithSockets, packed
from adapters.shared.dns.relay import IDENTIFY_S, RELAYS_MAX, TCP_FORWARDERS, Relay, relay_of
from adapters.shared.dns.sockets import enlarge_buffers, open_sockets
from adapters.shared.docker.sandbox import is_namespace
from adapters.shared.options.settings import Settings
from core.defaults import DNS_RELAY_SOURCE, DOCKER_DNS_SERVER, ENDPOINT
from core.dns.queriers import RelayClient
from core.effects import Effect, SetRelay
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet

FILE = "dns-relays.json"
POLL_S, WAIT_S = 0.002, 60.0
"""How often and how long to look for a namespace. Docker takes some 50 ms from creating it to the entrypoint."""
THREADS_MAX = 64
"""How many containers can be awaited at once; further ones queue."""
SWEEP_S = 3.0
"""The interval for removing the relays of exited containers, whose sockets keep the namespace alive."""
SERVERS = (DOCKER_DNS_SERVER,)
"""Where the relays on the plugin's networks forward to."""
Send = Callable[[bytes | WithSockets], None]


class Diverter(Protocol):
    """The kernel's part of a relay: `datapath/firewall/dns_relay.py`."""

    def run_in_container[T](self, netns: str, action: Callable[[], T]) -> T:
        """Return the result of `action` in a container's network namespace. Raises: OSError."""

    def divert(self, address: str, udp_port: int, tcp_port: int, *, is_sealed: bool) -> socket.socket:
        """Divert the queries for an address while the returned socket is open. Raises: OSError."""


@dataclass(slots=True)
class _Entry:
    relay: Relay
    inode: int = 0
    """Identifies the namespace; 0 until it exists."""
    opened: tuple[object, ...] = ()
    """The namespace, address, servers and confinement of the sockets that the current DNS server has."""
    problem: str = ""
    text: str = ""
    """`relay` as it was last saved; empty after a change. Each start of a container saves the relays of all."""
    abort_wait: threading.Event = field(default_factory=threading.Event)


class Relays(AgentPart):
    """All relays of this host, by a key of the requester's choice."""

    job = "maintaining the DNS relays"

    def __init__(self, settings: Settings, kernel: Diverter, log: WriteLog) -> None:
        self._file = settings.runtime / FILE
        self._allocation_range = tuple(map(str, universe.parts)) if (universe := settings.config.universe) else ()
        self._kernel = kernel
        self._log = log
        self._entries = _load(self._file)
        self._send: Send | None = None
        self._own_addresses: Callable[[], Collection[str]] = tuple
        self._confined: frozenset[str] = frozenset()
        self._turns = KeyedLocks()
        self._threads = ThreadPoolExecutor(THREADS_MAX, "dns-relay")
        self._waits: OrderedSet[asyncio.Task[None]] = OrderedSet()
        self._has_changed = asyncio.Event()

    def routes(self) -> Iterable[Route]:
        """Return the routes for the Docker proxy."""
        path = "/dns-relays/{key}"
        rows = [("POST", path, self._post), ("DELETE", path, self._delete)]
        return routes_for(Audience.ROOT, rows)

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm about the relays that could not be opened."""
        if errors := [entry.problem for entry in self._entries.values() if entry.problem]:
            effect = f"{len(errors)} container(s) on Docker networks cannot resolve the names on other hosts"
            advice = "enable nftables in the kernel and restart them, or run 'weave set --plugin-dns=false'"
            yield alarm(Problem.DNS_RELAY, f"{effect}, because the DNS relay cannot be installed: {errors[0]}", advice)

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:
        """Handle `SetRelay`."""
        return {SetRelay: self._set_for_endpoint}

    async def set(self, key: str, relay: Relay) -> str:
        """Create or change a relay; return why that failed. If its namespace is missing, this continues later."""
        entry = self._store(key, relay)
        if entry is None:
            return f"reached the limit of {RELAYS_MAX} DNS relays"
        if is_namespace(relay.netns):
            await self._update(key)
        else:
            self._update_later(key)
        return entry.problem

    async def install(self, key: str, netns: str) -> None:
        """Install the relay of an endpoint before its container runs. It holds queries until it gets its settings."""
        entry = self._entries.get(key)
        await self.set(key, Relay(netns, DOCKER_DNS_SERVER, SERVERS) if entry is None else entry.relay)

    def remove(self, key: str) -> None:
        """Remove a relay, if it exists."""
        entry = self._entries.pop(key, None)
        if entry is not None:
            entry.abort_wait.set()
            self._has_changed.set()
            if self._send is not None:
                self._send(packed(["relay", key, 0, (), False]))
                self._send(packed(["client", key, None]))

    def confine(self, keys: Iterable[str]) -> None:
        """Set the relays, present or future, whose containers must resolve no external names."""
        before, self._confined = self._confined, frozenset(keys)
        for key in (before ^ self._confined) & self._entries.keys():
            self._update_later(key)

    async def connect(self, send: Send, own_addresses: Callable[[], Collection[str]]) -> None:
        """Pass all relays to a DNS server that has begun to serve. `own_addresses` returns where it listens."""
        if self._send is not None:
            return
        self._sweep()
        self._send, self._own_addresses = send, own_addresses
        send(packed(["relays", list(self._entries), self._allocation_range]))
        for key, entry in tuple(self._entries.items()):
            if self._entries.get(key) is entry:
                await self.set(key, entry.relay)

    def disconnect(self) -> None:
        """Record that the connection to the DNS server has closed."""
        self._send = None
        for entry in self._entries.values():
            entry.opened = ()

    async def run(self) -> None:
        """Save the settings when they change, and remove the relays of exited containers. Raises: OSError."""
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SWEEP_S if self._entries else None):
                    await self._has_changed.wait()
            self._sweep()
            if self._has_changed.is_set():
                self._has_changed.clear()
                await asyncio.to_thread(self._save, self._saved_form())
                # This coalesces the changes of containers that start together.
                await asyncio.sleep(SWEEP_S / 3)

    async def close(self, *, is_final: bool = False) -> None:
        """Stop waiting for namespaces. The settings stay for the next agent, even after `weave stop`."""
        for entry in self._entries.values():
            entry.abort_wait.set()
        self._threads.shutdown(wait=False)
        if self._has_changed.is_set():
            try:
                self._save(self._saved_form())
            except OSError as error:
                self._log(LogLevel.WARNING, f"cannot save the DNS relays in {self._file}: {error.strerror}")

    def _set_for_endpoint(self, effect: SetRelay) -> None:
        settings = effect.settings
        if settings is None:
            self.remove(effect.holder)
            return
        client = RelayClient.of(settings)
        if self._store(effect.holder, Relay(settings.netns, DOCKER_DNS_SERVER, SERVERS, client, settings.dns_servers)):
            self._update_later(effect.holder)

    def _store(self, key: str, relay: Relay) -> _Entry | None:
        """Record the settings of a relay; None if there are too many."""
        if key not in self._entries and len(self._entries) >= RELAYS_MAX:
            return None
        entry = self._entries.setdefault(key, _Entry(relay))
        if relay.netns != entry.relay.netns:
            entry.abort_wait.set()
            entry.abort_wait = threading.Event()
        entry.relay = relay
        entry.text = ""
        self._has_changed.set()
        return entry

    def _update_later(self, key: str) -> None:
        task = asyncio.create_task(self._update(key))
        self._waits.add(task)
        task.add_done_callback(self._waits.pop)

    def _stop_holding(self, key: str) -> None:
        """Give a container that is still unidentified the responses of an unknown client."""
        if (entry := self._entries.get(key)) is not None and entry.relay.client is None:
            self._store(key, replace(entry.relay, client=RelayClient()))
            self._update_later(key)

    async def _update(self, key: str) -> None:
        """Bring the DNS server's copy of a relay up to date."""
        async with self._turns.at(key):
            entry, send = self._entries.get(key), self._send
            if entry is None or send is None:
                return
            relay, abort, is_confined = entry.relay, entry.abort_wait, self._is_confined(key, entry.relay)
            if is_confined and key.startswith(ENDPOINT):
                # The names on its local networks are known, so it needs nothing from Docker.
                relay = replace(relay, servers=())
            address = "" if any(server in self._own_addresses() for server in relay.unless_ours) else relay.address
            if entry.opened != (_inode(relay.netns), address, relay.servers, is_confined):
                try:
                    work = partial(self._wait_and_open, relay, address, abort)
                    entry.inode, sockets = await asyncio.get_running_loop().run_in_executor(self._threads, work)
                except (OSError, RuntimeError) as error:
                    self._on_failure(key, entry, error, is_obsolete=abort.is_set())
                    return
                if self._entries.get(key) is not entry or self._send is not send:
                    await asyncio.to_thread(WithSockets(b"", sockets).close)
                    return
                entry.opened, entry.problem = (entry.inode, address, relay.servers, is_confined), ""
                self._has_changed.set()
                message = packed(["relay", key, len(sockets), relay.servers, is_confined])
                send(WithSockets(message, sockets) if sockets else message)
            send(packed(["client", key, entry.relay.client and asdict(entry.relay.client)]))
            if entry.relay.client is None:
                asyncio.get_running_loop().call_later(IDENTIFY_S, self._stop_holding, key)

    def _is_confined(self, key: str, relay: Relay) -> bool:
        """Queries for a container's own DNS servers leave by its interfaces, where its policies decide."""
        return key in self._confined and DOCKER_DNS_SERVER in relay.servers and not relay.unless_ours

    def _on_failure(self, key: str, entry: _Entry, error: Exception, *, is_obsolete: bool) -> None:
        if is_obsolete:
            return
        if not is_namespace(entry.relay.netns):
            # The container has exited, or has never started.
            self.remove(key)
            return
        entry.inode, entry.problem = _inode(entry.relay.netns), getattr(error, "strerror", "") or str(error)
        self._log(LogLevel.WARNING, with_short_ids(f"cannot install the DNS relay of {key}: {entry.problem}"))

    def _wait_and_open(self, relay: Relay, address: str, abort: threading.Event) -> tuple[int, list[socket.socket]]:
        """Return the inode of the namespace and the sockets, once it exists. Raises: OSError."""
        deadline_s = time.monotonic() + WAIT_S
        while not is_namespace(relay.netns):
            if abort.wait(POLL_S) or time.monotonic() >= deadline_s:
                raise FileNotFoundError(relay.netns)
        inode = _inode(relay.netns)
        if not address:
            return inode, []
        return inode, self._kernel.run_in_container(relay.netns, partial(self._open, address, relay.servers))

    def _open(self, address: str, servers: tuple[str, ...]) -> list[socket.socket]:
        """Open the sockets in the calling thread's namespace, and divert the queries to them. Raises: OSError."""
        family = socket.AF_INET6 if any(":" in server for server in servers) else socket.AF_INET
        with contextlib.ExitStack() as on_error:
            udp, tcp = map(on_error.enter_context, open_sockets((DOCKER_DNS_SERVER, 0)))
            sockets = [udp, tcp]
            for kind in (socket.SOCK_DGRAM, *[socket.SOCK_STREAM] * TCP_FORWARDERS):
                sockets.append(on_error.enter_context(socket.socket(family, kind | socket.SOCK_NONBLOCK)))
                if kind == socket.SOCK_DGRAM:
                    enlarge_buffers(sockets[-1])
                if family == socket.AF_INET6:
                    sockets[-1].setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
                elif DOCKER_DNS_SERVER in servers:
                    sockets[-1].bind((DNS_RELAY_SOURCE, 0))
            owner = self._kernel.divert(address, udp.getsockname()[1], tcp.getsockname()[1], is_sealed=not servers)
            on_error.pop_all()
        return [owner, *sockets]

    def _sweep(self) -> None:
        for key, entry in tuple(self._entries.items()):
            if entry.inode and entry.inode != _inode(entry.relay.netns) and not self._turns.is_held(key):
                self.remove(key)

    def _saved_form(self) -> bytes:
        for entry in self._entries.values():
            entry.text = entry.text or entry.relay.to_text()
        return json.dumps({key: [item.inode, item.text] for key, item in self._entries.items()}).encode()

    def _save(self, content: bytes) -> None:
        if content == b"{}":
            self._file.unlink(missing_ok=True)
        else:
            atomic_write(self._file, content)

    async def _post(self, request: web.Request) -> web.Response:
        try:
            relay = relay_of((await read_form(request)).value("settings"))
        except ValueError as error:
            return web.Response(status=400, text=f"{error}\n")
        problem = await self.set(request.match_info["key"], relay)
        return web.Response(status=409, text=f"{problem}\n") if problem else web.Response(status=204)

    async def _delete(self, request: web.Request) -> web.Response:
        self.remove(request.match_info["key"])
        return web.Response(status=204)


def _load(file: Path) -> dict[str, _Entry]:
    """Return the saved relays; none if the file is missing or damaged. They are then requested again."""
    try:
        return {key: _Entry(relay_of(text), int(inode)) for key, (inode, text) in json.loads(file.read_bytes()).items()}
    except OSError, ValueError, TypeError, AttributeError:
        return {}


def _inode(netns: str) -> int:
    """Return the inode of a namespace; 0 if there is none at the path."""
    with contextlib.suppress(OSError):
        return os.stat(netns).st_ino if is_namespace(netns) else 0
    return 0

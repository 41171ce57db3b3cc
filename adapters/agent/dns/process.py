"""The agent's side of the DNS server: starts its process, and sends it sockets, upstream servers and records.

The process, called the worker (`adapters/dns_server/worker.py`), keeps answering queries while the agent restarts. The
next agent adopts or replaces it (`adapters/agent/children/`), and a new worker receives all records before it replaces
the old one. A worker that dies is restarted without any records, so the event `DnsServerStarted` requests them from the
agent's state machine (`core/replica.py`).

The agent never blocks on the worker. Messages that the worker has not read yet are queued, up to `UNSENT_MAX`.
"""

import asyncio
import contextlib
import itertools
import socket
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from adapters.agent.children.handover import NAMES, PersistentProcess, module_command
from adapters.agent.children.supervisor import Supervisor
from adapters.agent.dns.address_check import DnsServerError
from adapters.agent.dns.listeners import Listeners
from adapters.agent.dns.relays import Relays
from adapters.agent.part import AgentPart
from adapters.shared.clock import until_tick_s
from adapters.shared.dns.control import WithSockets, packed, send_sockets, unpacker
from adapters.shared.dns.resolv_conf import ResolvConf
from adapters.shared.dns.sockets import SocketAddress, host_port_text
from adapters.shared.options.dns import ServerOptions
from core.defaults import DNS_NO_RECURSION_ADDRESS
from core.dns.answer_types import NETWORK_KEY_PREFIX, NameAnswers
from core.dns.outcome import Outcome
from core.dns.status import STARTING, DnsServerStatus
from core.effects import ConfineDnsClients, Effect, ServeNames
from core.events import DnsServerStarted
from core.log_level import LogLevel, WriteLog

ORPHAN_TIMEOUT_S = 86_400.0
"""How long a worker keeps answering without an agent. Resolvers may also serve stale data for a day or more (RFC 8767
§5), and forwarded queries are unaffected."""
UNSENT_MAX = 100_000
"""The maximum number of queued messages. Beyond that, the worker is considered hung and is killed."""
READ_SIZE = 65_536
UPSTREAMS_CHECK_S, LISTENERS_CHECK_S = 1, 3
"""How often `resolv.conf` is reread, and how often to check whether another program took a port or removed our
rules."""
START_HOLD_S = 15.0
"""How long after the DNS server went down, or the agent began, the start of a container waits for it. Docker gives a
plugin 30 s for a request."""
NAMES_PER_MESSAGE = 64
"""Small enough that the DNS server answers queries between two messages."""
Message = memoryview | WithSockets | Mapping[str, socket.socket]
"""Encoded bytes, the sockets of a relay, or all listening sockets."""


class DnsServerProcess(AgentPart):
    """Supervises the worker and exchanges messages with it."""

    name = "the DNS server"

    def __init__(
        self,
        options: ServerOptions,
        runtime: Path,
        listeners: Listeners,
        *,
        report: Callable[[DnsServerStarted], None],
        log: WriteLog,
        relays: Relays | None = None,
    ) -> None:
        """Create it on the asyncio thread, without a worker yet. `report` is called whenever a worker needs all names.

        `log` gets level and text of each line for the log.
        """
        self._asyncio = asyncio.get_running_loop()
        self._report = report
        self._log = log
        self.relays = relays
        self._process = PersistentProcess(
            NAMES, module_command("adapters.dns_server", options.to_text()), runtime, alone_s=ORPHAN_TIMEOUT_S
        )
        self._supervisor = Supervisor(self._process, "DNS server", log, connect=self._connect, follow=self._follow)
        self._has_worker_ended = asyncio.Event()
        self._end_reason = ""
        self._socket: socket.socket | None = None
        self._unsent: deque[Message] = deque()
        self._messages = unpacker()
        self._listeners = listeners
        self._is_update_due = asyncio.Event()
        self._update_lock = asyncio.Lock()
        self._resolv_conf = ResolvConf(options.resolv_conf)
        self._upstreams: tuple[SocketAddress, ...] = ()
        self._is_serving = False
        self._is_ready = asyncio.Event()
        self._hold_until_s = self._asyncio.time() + START_HOLD_S
        self._problem = STARTING
        """What is wrong with the worker."""
        self._forwarded: Mapping[str, int] = {}

    @property
    def status(self) -> DnsServerStatus:
        """The addresses on which the server listens, its upstream servers, and any problems."""
        return DnsServerStatus(
            tuple(map(host_port_text, self._listeners.addresses)),
            tuple(map(host_port_text, self._upstreams)),
            "; ".join(filter(None, (self._problem, self._listeners.problem))),
            has_failed=self._problem not in ("", STARTING),
            has_only_yielded=self._listeners.has_only_yielded and not self._problem,
            forwarded=tuple((outcome, self._forwarded.get(outcome, 0)) for outcome in Outcome),
        )

    @property
    def pid(self) -> int | None:
        """Process ID of the worker; None if there is no worker."""
        return self._process.pid

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:
        """Handle `ServeNames` and `ConfineDnsClients`."""
        return {ServeNames: self.serve, ConfineDnsClients: self.confine}

    async def start(self) -> None:
        """Open the sockets; then take over the worker of an earlier agent, or start one. Raises: DnsServerError."""
        try:
            # This must precede the first kernel dump, which would create another namespace.
            self._listeners.inherit(await asyncio.to_thread(self._process.find_existing))
            await self._update_listeners(has_new_addresses=True)
        except OSError as error:
            raise DnsServerError(f"Unable to start dns server: {error.strerror}") from error
        self._supervisor.start()

    async def ready(self) -> None:
        """Wait until queries are answered at all addresses."""
        await self._is_ready.wait()

    async def wait_until_serving(self) -> None:
        """Wait as `ready` does, but not for a server that has been down for more than `START_HOLD_S`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(self._hold_until_s):
                await self._is_ready.wait()

    async def run(self) -> None:
        """Track changes to the host's addresses and upstream servers. Raises: OSError."""
        with self._listeners.host.subscribe() as notifications:
            self._asyncio.add_reader(notifications, self._read_notification, notifications)
            try:
                while True:
                    self._is_update_due.clear()
                    await self._update_listeners(has_new_addresses=True)
                    await self._poll()
            finally:
                self._asyncio.remove_reader(notifications)

    def serve(self, effect: ServeNames) -> None:
        """Queue names for the worker."""
        self._send(*(memoryview(message) for message in encode_effect(effect)))

    def confine(self, effect: ConfineDnsClients) -> None:
        """Tell the worker and the relays which clients must resolve no external names."""
        self._send(memoryview(packed(["confined", effect.addresses])))
        if self.relays is not None:
            self.relays.confine(effect.relays)

    async def serve_host(self, *, is_on: bool) -> bool:
        """Open or close the sockets for the host's own resolver; return whether they are open. Raises: OSError."""
        if self._listeners.should_serve_host != is_on:
            self._listeners.should_serve_host = is_on
            await self._update_listeners(has_new_addresses=False)
        return self._listeners.serves_host

    async def close(self, *, is_final: bool = False) -> None:
        """Disconnect from the worker. `is_final`: end it as well, because the host leaves the network for good."""
        await self._supervisor.close(is_final=is_final)
        self._listeners.close()

    def _read_notification(self, notifications: socket.socket) -> None:
        # An error means that the kernel dropped notifications. All addresses are reread in any case.
        with contextlib.suppress(OSError):
            notifications.recv(READ_SIZE)
        self._is_update_due.set()

    async def _update_listeners(self, *, has_new_addresses: bool) -> None:
        """Update the sockets to match the addresses, and retire previous workers once ours is receiving the queries."""
        async with self._update_lock:
            await self._update_listeners_alone(has_new_addresses=has_new_addresses)

    async def _update_listeners_alone(self, *, has_new_addresses: bool) -> None:
        listeners, is_serving = self._listeners, self._is_serving
        sockets, problem = listeners.sockets, listeners.problem
        try:
            await asyncio.to_thread(listeners.update, is_serving=is_serving, has_new_addresses=has_new_addresses)
        except RuntimeError as error:
            raise BlockingIOError(f"the host has reached its process limit: {error}") from error
        finally:
            if (listeners.sockets, listeners.problem) != (sockets, problem):
                self._send(listeners.sockets)
                where = ", ".join(self.status.addresses) or "no address yet"
                self._log(LogLevel.INFO, f"DNS server: {where}{f' ({listeners.problem})' if listeners.problem else ''}")
            if is_serving and self._is_serving and self.relays is not None:
                await self.relays.connect(self._send_to_relays, self._own_addresses)
            if is_serving and self._is_serving:
                self._process.retire_predecessors()
                self._is_ready.set()
            self._update_upstreams()

    def _send_to_relays(self, message: bytes | WithSockets) -> None:
        self._send(memoryview(message) if isinstance(message, bytes) else message)

    def _own_addresses(self) -> tuple[str, ...]:
        return (DNS_NO_RECURSION_ADDRESS, *(host for host, _ in self._listeners.addresses))

    async def _poll(self) -> None:
        """Check what the kernel sends no notifications for, until an update is due."""
        for tick in itertools.count(UPSTREAMS_CHECK_S, UPSTREAMS_CHECK_S):
            try:
                async with asyncio.timeout(until_tick_s(UPSTREAMS_CHECK_S)):
                    await self._is_update_due.wait()
                    return
            except TimeoutError:
                self._update_upstreams()
            if tick % LISTENERS_CHECK_S == 0 and self._listeners.needs_polling:
                await self._update_listeners(has_new_addresses=False)

    def _update_upstreams(self) -> None:
        # Whole seconds, so that a late tick does not make the next one seem too early for another check.
        servers = self._resolv_conf.servers(int(time.monotonic()) * 1000, self._listeners.addresses)
        if servers != self._upstreams:
            self._upstreams = servers
            self._send(memoryview(packed(["upstreams", servers])))

    def _send(self, *messages: Message) -> None:
        """Queue messages or sockets. Without a worker they are dropped, because the next one gets everything anyway."""
        if self._socket is None:
            return
        is_idle = not self._unsent
        self._unsent.extend(messages)
        if len(self._unsent) > UNSENT_MAX:
            self._process.kill()
            self._on_worker_failure("it stopped accepting updates")
        elif is_idle and self._unsent:
            self._asyncio.add_writer(self._socket.fileno(), self._write)

    def _connect(self) -> socket.socket:
        # `start` has taken these sockets already.
        for sock in self._process.find_existing().values():
            sock.close()
        try:
            return self._process.connect({})
        except OSError as error:
            self._problem = f"cannot start the process: {error.strerror}"
            raise

    async def _follow(self, connection: socket.socket) -> str:
        connection.setblocking(False)
        self._has_worker_ended.clear()
        self._socket = connection
        self._messages = unpacker()
        self._asyncio.add_reader(connection.fileno(), self._read)
        self._send(memoryview(packed(["upstreams", self._upstreams])), self._listeners.sockets)
        self._report(DnsServerStarted())
        try:
            await self._has_worker_ended.wait()
        finally:
            self._disconnect()
        if self._is_ready.is_set():
            self._is_ready.clear()
            self._hold_until_s = self._asyncio.time() + START_HOLD_S
        self._is_serving, self._problem = False, f"{self._end_reason}; restarting it"
        return self._end_reason

    def _disconnect(self) -> None:
        if self._socket is not None:
            self._asyncio.remove_reader(self._socket.fileno())
            self._asyncio.remove_writer(self._socket.fileno())
            self._socket.close()
            self._socket = None
        self._drop_unsent()
        if self.relays is not None:
            self.relays.disconnect()

    def _drop_unsent(self) -> None:
        while self._unsent:
            if isinstance(message := self._unsent.pop(), WithSockets):
                message.close()

    def _on_worker_failure(self, why: str) -> None:
        self._end_reason = why
        self._disconnect()
        self._has_worker_ended.set()

    def _read(self) -> None:
        assert self._socket is not None, "the socket must be open"
        try:
            data = self._socket.recv(READ_SIZE)
        except BlockingIOError:
            return
        except ConnectionError:
            data = b""
        if not data:
            self._on_worker_failure("its process died")
            return
        self._messages.feed(data)
        for kind, *values in self._messages:
            if kind == "forwarded":
                (self._forwarded,) = values
                continue
            self._is_serving, left_out = values
            self._problem = f"{left_out} DNS names exceed the server's capacity and are not served" if left_out else ""
            self._is_update_due.set()

    def _write(self) -> None:
        assert self._socket is not None, "the socket must be open"
        try:
            while self._unsent:
                message = self._unsent[0]
                if isinstance(message, WithSockets):
                    message.send(self._socket)
                elif not isinstance(message, memoryview):
                    send_sockets(self._socket, message)
                elif (sent := self._socket.send(message)) < len(message):
                    self._unsent[0] = message[sent:]
                    return
                self._unsent.popleft()
        except BlockingIOError:
            return
        except ConnectionError:
            # The reader notices the closed connection, too, and handles it.
            self._drop_unsent()
        self._asyncio.remove_writer(self._socket.fileno())


def encode_effect(effect: ServeNames) -> Iterator[bytes]:
    """Yield the encoded messages for one effect."""
    if effect.is_partial:
        yield packed(["partial"])
    if effect.is_full_sync:
        yield packed(["begin"])
    for at in range(0, len(effect.names), NAMES_PER_MESSAGE):
        yield packed(["names", [_row(answers) for answers in effect.names[at : at + NAMES_PER_MESSAGE]]])
    if effect.is_full_sync:
        yield packed(["end"])
    if not effect.is_partial:
        yield packed(["complete"])


def _row(answers: NameAnswers) -> tuple[object, ...]:
    """Return the arguments of `Table.set`, ending with the fields of `Membership`."""
    hosts = [(host.name, host.address.to_bytes(16), host.ttl_s, host.rank) for host in answers.hosts]
    services = [(srv.target, srv.port, srv.priority, srv.weight, srv.ttl_s, srv.rank) for srv in answers.services]
    texts = [(text.text, text.ttl_s) for text in answers.texts]
    aliased = [host.address.to_bytes(16) for host in answers.hosts if host.is_alias]
    members, *claims = answers.membership
    if answers.is_in_projects:
        # Without records, the name exists only for the clients that `core.dns.resolution` selects members for.
        return answers.key, (), (), (), (), members, *claims
    is_plain = not (any(claims) or answers.key.startswith(NETWORK_KEY_PREFIX)) and all(
        member[3:] == (True, False, "", "") for member in members
    )
    return answers.key, hosts, services, texts, aliased, () if is_plain else members, *claims

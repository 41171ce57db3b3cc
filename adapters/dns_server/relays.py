"""Holds the sockets of the DNS relays (`adapters/shared/dns/relay.py`), and closes them when they are replaced.

The agent sends the sockets, and the event loop (`worker.py`) answers the queries that arrive there. This process holds
the only descriptors, so a container's queries are diverted exactly as long as it runs.
"""

import contextlib
import select
import socket
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor

from adapters.dns_server.held_queries import HOLD_MS, HeldQueries
from adapters.dns_server.upstream import Upstream
from adapters.dns_server.upstream_query import address_for
from adapters.dns_server.upstream_sockets import ContainerSockets
from adapters.shared.options.dns import FALLBACK_TIMEOUT_MS
from core.defaults import DNS_PORT, DOCKER_DNS_SERVER
from core.dns.outcome import Outcome
from core.dns.queriers import LocalContainers, Querier, RelayClient
from core.ordered_set import OrderedSet

DOCKER_TIMEOUT_MS = 13_000
"""Docker's embedded server tries three servers, for 4 s each. Source: moby's libnetwork/resolver.go."""
DRAIN_MS = HOLD_MS + DOCKER_TIMEOUT_MS
"""How long a replaced or removed relay may take to finish its queries."""


class RelaySockets:
    """The sockets of one relay, with its pending queries."""

    def __init__(
        self,
        poll: select.epoll,
        sockets: Sequence[socket.socket],
        servers: Sequence[str],
        now_ms: Callable[[], int],
        outcomes: Counter[Outcome],
    ) -> None:
        self._owner, self.udp, self.tcp, self._forwarder, *tcp_forwarders = self._sockets = sockets
        self.descriptors = tuple(sock.fileno() for sock in sockets[1:])
        self.servers = tuple((server, DNS_PORT) for server in servers)
        forwarders = ContainerSockets(poll, self._forwarder, tcp_forwarders)
        timeout_ms = DOCKER_TIMEOUT_MS if DOCKER_DNS_SERVER in servers else FALLBACK_TIMEOUT_MS
        self.upstream = Upstream(poll, timeout_ms, now_ms, forwarders, is_relay=True, outcomes=outcomes)
        self.held = HeldQueries(now_ms)
        """The queries that wait until the container is identified."""
        self.querier: Querier | None = None
        self.is_confined = False
        """Its container must resolve no external names."""
        self.is_removed = False
        """It only forwards from now on."""
        self.close_at_ms = 0
        """The drain deadline; 0 while it is in use."""
        for listener in (self.udp, self.tcp):
            poll.register(listener, select.EPOLLIN)

    @property
    def is_busy(self) -> bool:
        """Whether a query awaits its response."""
        return bool(self.held or self.upstream)

    def close(self) -> None:
        """Close all sockets. Blocks for milliseconds, while the kernel deletes the table."""
        self._owner.close()
        with contextlib.suppress(OSError):
            address = self.udp.getsockname()
            self.udp.close()
            # A table without an owner disables itself when a datagram finds the port closed.
            self._forwarder.sendto(b"", address_for(self._forwarder, address))
        for sock in self._sockets:
            sock.close()


class Relays:
    """All relays, by the key that the agent gives them."""

    def __init__(self, poll: select.epoll, now_ms: Callable[[], int]) -> None:
        self._poll = poll
        self._now_ms = now_ms
        self._by_key: dict[str, RelaySockets] = {}
        self._queriers: dict[str, Querier] = {}
        self._active: OrderedSet[RelaySockets] = OrderedSet()
        """The relays that have exchanges or held queries, or that drain."""
        self._closer = ThreadPoolExecutor(1)
        self.by_descriptor: dict[int, RelaySockets] = {}
        self.local = LocalContainers()
        self.outcomes: Counter[Outcome] = Counter()
        """The number of queries that all relays have forwarded, including closed ones."""

    def __bool__(self) -> bool:
        """Return whether `expire` has work to do."""
        return bool(self._active)

    def open(
        self, key: str, sockets: Sequence[socket.socket], servers: Sequence[str], *, is_confined: bool = False
    ) -> None:
        """Serve a relay on new sockets; none if nothing is diverted any more."""
        old = self._by_key.pop(key, None)
        if sockets:
            relay = self._by_key[key] = RelaySockets(self._poll, sockets, servers, self._now_ms, self.outcomes)
            relay.querier, relay.is_confined = self._queriers.get(key), is_confined
            self.by_descriptor.update(dict.fromkeys(relay.descriptors, relay))
        if old is not None:
            old.close_at_ms, old.is_removed = self._now_ms() + DRAIN_MS, not sockets or old.querier is None
            old.held.release()
            self.record_activity(old)

    def describe(self, key: str, client: RelayClient | None) -> None:
        """Set the container of a relay, and answer the queries that waited for it; None forgets it."""
        if key in self._queriers:
            self.local.remove(key, self._queriers.pop(key))
        if client is not None:
            querier = self._queriers[key] = Querier(client)
            self.local.add(key, querier)
            if relay := self._by_key.get(key):
                relay.querier = querier
                relay.held.release()

    def keep_only(self, keys: Collection[str]) -> None:
        """Remove all other relays."""
        for key in [key for key in {**self._by_key, **self._queriers} if key not in keys]:
            self.open(key, (), ())
            self.describe(key, None)

    def record_activity(self, relay: RelaySockets) -> None:
        """Record that a relay has something that can time out."""
        self._active.add(relay)

    def expire(self) -> None:
        """Handle timeouts, and close the relays that have drained."""
        for relay in tuple(self._active):
            relay.upstream.expire()
            relay.held.expire()
            if relay.close_at_ms and (not relay.is_busy or self._now_ms() >= relay.close_at_ms):
                self._close(relay)
            elif not relay.is_busy and not relay.upstream.has_exchanges:
                self._active.remove(relay)

    def close(self) -> None:
        """Close all relays, because this process exits."""
        for relay in dict.fromkeys(self.by_descriptor.values()):
            self._close(relay)
        self._closer.shutdown()

    def _close(self, relay: RelaySockets) -> None:
        self._active.discard(relay)
        relay.servers = ()
        for fd in relay.descriptors:
            del self.by_descriptor[fd]
            # An idle TCP forwarder is not registered.
            with contextlib.suppress(FileNotFoundError):
                self._poll.unregister(fd)
        try:
            self._closer.submit(relay.close)
        except RuntimeError:
            # The host has reached its process limit.
            relay.close()

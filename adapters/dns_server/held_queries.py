"""Holds queries for unknown names while the agent is still receiving the records of other hosts.

Resolvers cache NXDOMAIN, and applications give up on it. A query is therefore held until the records are complete, and
gets SERVFAIL if that takes too long.
"""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from adapters.dns_server.upstream import Client
from adapters.dns_server.wire import SERVFAIL, failure

HOLD_MS = 2_000
"""Shorter than the time after which resolvers retransmit: 2.5 s in musl, 5 s in glibc."""
HELD_MAX = 1_024

Resolve = Callable[[bytes, Client], bytes | None]
"""Returns the response to a query: empty for none, None if it follows later through `Client.reply`."""


class _Held(NamedTuple):
    deadline_ms: int
    query: bytes
    client: Client
    resolve: Resolve


class HeldQueries:
    """The held queries, oldest first."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._held: deque[_Held] = deque()

    def __len__(self) -> int:
        return len(self._held)

    def hold(self, query: bytes, client: Client, resolve: Resolve) -> bytes | None:
        """Hold a query and return None; return SERVFAIL if too many are held."""
        if len(self._held) >= HELD_MAX:
            return failure(query, SERVFAIL)
        self._held.append(_Held(self._now_ms() + HOLD_MS, query, client, resolve))
        return None

    def release(self) -> None:
        """Resolve all held queries, because what they waited for has arrived."""
        released, self._held = self._held, deque()
        for _, query, client, resolve in released:
            if (response := resolve(query, client)) is not None:
                client.reply(response)

    def expire(self) -> None:
        """Respond with SERVFAIL to the queries that have been held for too long."""
        while self._held and self._held[0].deadline_ms <= self._now_ms():
            held = self._held.popleft()
            held.client.reply(failure(held.query, SERVFAIL))

"""Forwards queries for external names to the host's upstream DNS servers, with failover.

The event loop (`worker.py`) passes queries to `forward` and epoll events to `handle`, and calls `expire` periodically.
Each query gets exactly one response.

The servers are tried in order. The next server is queried immediately after an error, or after `FAILOVER_MS` without a
response, because clients give up within seconds. A late response from an earlier server is still accepted.

A server counts as down if it answers nothing, and loses two queries at least `SILENT_MS` apart. It then moves to the
end of the list, and is probed every `UNRESPONSIVE_RETRY_MS`. A query tries the first four servers of that list, and
then those of the file's first three that it has not tried, as the host itself would. For example, if the first of six
servers is down, a query tries servers 2 to 5, and then server 1.

A positive answer from any server is used at once. A negative answer (NXDOMAIN or NODATA) is held back until every
server that is listed earlier has had `SILENT_MS` to respond to this query, because that server may know private names.
This includes a server that is considered down: it may have recovered, or lose only the queries for some names. Only an
empty AAAA response does not wait for such a server, because it is part of most successful lookups.

A query is forwarded over the transport on which it arrived, because a client uses TCP to get a response that is not
truncated. If no server answers such a query over TCP, the query is retried over UDP. That may still yield the complete
response, because some servers send UDP responses that exceed the client's UDP size limit.

A container's relay forwards two different TCP queries at a time. While its sockets are busy, a query is tried over UDP,
and queues for one.

Beyond `DUPLICATES_MAX` equal queries, further ones share their response (`equal_queries.py`). Without one, they get
SERVFAIL after 1.5 to 3 seconds, or later through a relay. Beyond `SAME_QUESTION_MAX`, they get SERVFAIL at once, as
does the oldest query at `IN_FLIGHT_MAX`.
"""

import select
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Protocol

from adapters.dns_server.equal_queries import DUPLICATES_MAX, EqualQueries, Key, key_of, readdressed
from adapters.dns_server.upstream_query import Exchange, Target
from adapters.dns_server.upstream_sockets import HostSockets
from adapters.dns_server.wire import (
    AAAA,
    NOTIMP,
    NXDOMAIN,
    RCODE_MASK,
    REFUSED,
    SERVFAIL,
    TRUNCATED,
    failure,
    question_of,
)
from core.dns.outcome import Outcome
from core.ordered_set import OrderedSet

IN_FLIGHT_MAX = 4_096
"""Maximum concurrent upstream exchanges: enough for 500 lookups of A and AAAA records at four servers.

At the limit, the oldest is aborted.
"""
SAME_QUESTION_MAX = 1_024
"""Maximum pending queries with the same question. More indicate a flood, or a loop that alters the queries."""
SERVERS_PER_QUERY_MAX = 4
"""The number of servers tried per query and transport, in the order of their health."""
STUB_SERVERS = 3
"""Stub resolvers use only this many servers, so these are tried in any case."""
FAILOVER_MS = 500
"""After this time without a response, the next server is queried in parallel."""
_FINAL, _NEGATIVE, _TRUNCATED_ANSWER, _FAILURE, _NO_ANSWER = range(5)
"""Response quality, best first: final; NXDOMAIN or NODATA; truncated; an error; no response yet."""
_OUTCOMES = (Outcome.ANSWERED, Outcome.NEGATIVE, Outcome.ANSWERED, Outcome.ERROR, Outcome.NO_RESPONSE)
"""By quality."""
SILENT_MS = 1_500
"""A query counts as lost if its server has not responded for this long.

For comparison, musl waits 5 s in total, and unbound 1.9 s.
"""
UNRESPONSIVE_RETRY_MS = 5_000
"""The interval between probes of a server that is down, while others respond."""
TRACKED_MAX = 64
"""The maximum number of tracked servers, counting UDP and TCP separately. `resolv.conf` lists fewer."""
_AUTHORITATIVE, _RECURSION_AVAILABLE = 0x04, 0x80
"""The AA bit in the third byte of a header, and the RA bit in the fourth."""


class Client(Protocol):
    """The client of a pending query."""

    is_tcp: bool
    """The query came over TCP."""
    address: str
    """The source address of the query."""

    def reply(self, message: bytes) -> None:
        """Send the response to the client, truncated if necessary."""


@dataclass(slots=True, eq=False)
class _Query:
    message: bytes
    question: bytes
    key: Key
    client: Client
    targets: list[tuple[int, Target]]
    """The servers that remain to be tried, in order, each with its rank: its index in `resolv.conf`."""
    next_ms: int
    """When the next server is tried."""
    queued_until_ms: int
    """When it stops waiting for a TCP socket."""
    queued: list[tuple[int, Target]] = field(default_factory=list)
    """The servers that were due while no TCP socket was free."""
    exchanges: list[Exchange] = field(default_factory=list)
    """The exchanges that are in flight."""
    answer: bytes = b""
    """The best response so far."""
    quality: int = _NO_ANSWER
    """The quality of that response."""
    rank: int = 0
    """The rank of the server that sent it."""


class Upstream:
    """The forwarder, with all pending queries."""

    def __init__(
        self,
        poll: select.epoll,
        timeout_ms: int,
        now_ms: Callable[[], int],
        sockets: HostSockets | None = None,
        *,
        is_relay: bool = False,
        outcomes: Counter[Outcome] | None = None,
    ) -> None:
        """`timeout_ms` is the timeout for each server. `sockets` are by default the host's.

        A relay is more patient, because Docker's server can take seconds: it uses a truncated response or an error only
        after the TCP exchanges have ended, and equal queries wait for a whole timeout. Forwarders may share `outcomes`.
        """
        self.outcomes: Counter[Outcome] = Counter() if outcomes is None else outcomes
        """The number of finished queries."""
        self._is_relay = is_relay
        self._sockets = sockets or HostSockets(poll)
        self._poll = poll
        self._timeout_ms = timeout_ms
        self._now_ms = now_ms
        self._health = Silence()
        self._pending: OrderedSet[_Query] = OrderedSet()
        self._queue: OrderedSet[_Query] = OrderedSet()
        """The queries that wait for a TCP socket, oldest first."""
        self._same_questions: dict[bytes, int] = {}
        self._equal: dict[Key, EqualQueries[_Query]] = {}
        self._exchanges: OrderedDict[Exchange, _Query] = OrderedDict()
        """Oldest first.

        An exchange stays open after its query has been answered, so that a slow server is not considered down.
        """

    def __len__(self) -> int:
        return len(self._pending)

    @property
    def has_exchanges(self) -> bool:
        """Whether any server's response is outstanding."""
        return bool(self._exchanges)

    def forward(self, message: bytes, client: Client, servers: tuple[tuple[str, int], ...]) -> None:
        """Forward a query. The client always gets a response: SERVFAIL if no server responds."""
        question, now_ms = question_of(message).lower(), self._now_ms()
        if self._same_questions.get(question, 0) >= SAME_QUESTION_MAX:
            self.outcomes[Outcome.OVERLOAD] += 1
            client.reply(failure(message, SERVFAIL))
            return
        self._same_questions[question] = self._same_questions.get(question, 0) + 1
        key = key_of(message, is_tcp=client.is_tcp)
        query = _Query(message, question, key, client, [], now_ms, now_ms + self._timeout_ms)
        equal = self._equal.setdefault(key, EqualQueries())
        if len(equal.forwarded) >= DUPLICATES_MAX:
            failover_ms = FAILOVER_MS * (len(servers[:SERVERS_PER_QUERY_MAX]) - 1)
            equal.waiting.append((now_ms + failover_ms + (self._timeout_ms if self._is_relay else SILENT_MS), query))
            return
        for is_tcp in (True, False) if client.is_tcp else (False,):
            query.targets += self._targets(servers, now_ms, is_tcp=is_tcp)
        equal.forwarded.append(query)
        self._pending.add(query)
        self._advance(query, now_ms)
        self._serve_queue()

    def handle(self, fd: int, events: int) -> bool:
        """Handle an epoll event; return False if it concerns no exchange."""
        is_handled = False
        for exchange in self._sockets.exchanges_at(fd, events):
            self._handle_exchange(exchange, events)
            is_handled = True
        self._serve_queue()
        return is_handled

    def expire(self) -> None:
        """Abort exchanges that have timed out, and fail over to further servers."""
        now_ms = self._now_ms()
        while self._exchanges:
            exchange, query = next(iter(self._exchanges.items()))
            if now_ms - exchange.sent_ms < self._timeout_ms:
                break
            self._end_exchange(exchange, query)
            query.next_ms = now_ms
        for query in tuple(self._pending):
            if now_ms >= query.queued_until_ms:
                query.queued.clear()
                self._queue.discard(query)
            self._advance(query, now_ms)
        for query in [query for equal in self._equal.values() for query in equal.take_waiting(now_ms)]:
            self._respond(query, b"", Outcome.NO_RESPONSE)
        self._serve_queue()

    def _targets(
        self, servers: tuple[tuple[str, int], ...], now_ms: int, *, is_tcp: bool
    ) -> Iterator[tuple[int, Target]]:
        """Yield the servers to try over one transport, in order, each with its rank."""
        ranks = {(server, is_tcp): rank for rank, server in enumerate(servers)}
        for position, target in enumerate(self._health.ordered(ranks, now_ms)):
            if position < SERVERS_PER_QUERY_MAX or ranks[target] < STUB_SERVERS:
                yield ranks[target], target

    def _handle_exchange(self, exchange: Exchange, events: int) -> None:
        query = self._exchanges[exchange]
        now_ms, before = self._now_ms(), exchange.events
        try:
            answer = exchange.handle(events)
        except OSError as error:
            # ICMP errors are rate-limited, so a closed UDP port leaves most queries without any response.
            if exchange.is_tcp and isinstance(error, ConnectionError):
                self._health.record_response(exchange.target)
            self._end_exchange(exchange, query)
            query.next_ms = now_ms
        else:
            if not answer:
                if exchange.events != before:
                    self._poll.modify(exchange.socket, exchange.events)
                return
            self._health.record_response(exchange.target)
            self._end_exchange(exchange, query)
            self._keep_best(query, exchange, answer, now_ms)
        self._advance(query, now_ms)

    def _advance(self, query: _Query, now_ms: int) -> None:
        """Query the next servers that are due. Respond to the client if no better response can be expected."""
        if query.quality == _NEGATIVE:
            query.targets = [it for it in query.targets if self._may_overrule(query, *it, now_ms)]
        while query in self._pending and _has_due_target(query, now_ms):
            self._try_next_server(query, now_ms)
        if query not in self._pending or any(self._is_awaited(query, it, now_ms) for it in query.exchanges):
            return
        if query.quality <= _NEGATIVE or not (query.targets or query.queued):
            self._finish(query, _OUTCOMES[query.quality])

    def _is_awaited(self, query: _Query, exchange: Exchange, now_ms: int) -> bool:
        """Return whether this server's response is worth waiting for."""
        if query.quality in (_FINAL, _NO_ANSWER):
            return query.quality == _NO_ANSWER
        # A response to the old port of a repeated query is lost.
        is_delayed = exchange.is_repeated and not self._health.is_down(exchange.target, exchange.sent_ms)
        is_recent = now_ms - exchange.sent_ms < (2 * SILENT_MS if is_delayed else SILENT_MS)
        if query.quality == _NEGATIVE:
            return is_recent and self._may_overrule(query, exchange.rank, exchange.target, now_ms)
        return is_recent or (self._is_relay and exchange.is_tcp) or not self._health.is_silent(exchange.target, now_ms)

    def _may_overrule(self, query: _Query, rank: int, target: Target, now_ms: int) -> bool:
        """Return whether the query's negative answer must wait for this server."""
        has_no_ipv6 = query.question.endswith(AAAA) and query.answer[3] & RCODE_MASK != NXDOMAIN
        return rank < query.rank and not (has_no_ipv6 and self._health.is_down(target, now_ms))

    def _try_next_server(self, query: _Query, now_ms: int) -> None:
        rank, target = query.targets.pop(0)
        _, is_tcp = target
        if not is_tcp or (self._sockets.has_tcp_socket and not self._queue):
            self._begin_exchange(query, rank, target, now_ms)
        elif len(self._queue) < IN_FLIGHT_MAX:
            query.queued.append((rank, target))
            self._queue.add(query)

    def _serve_queue(self) -> None:
        """Assign TCP sockets to the queued queries, taking them from queries that have been answered if necessary."""
        while self._queue:
            if not self._sockets.has_tcp_socket:
                spare = next((it for it in self._sockets.unshared if self._exchanges[it] not in self._pending), None)
                if spare is None:
                    return
                self._end_exchange(spare, self._exchanges[spare])
            query, now_ms = next(iter(self._queue)), self._now_ms()
            rank, target = query.queued.pop(0)
            self._queue.remove(query)
            if query.queued:
                self._queue.add(query)
            self._begin_exchange(query, rank, target, now_ms)
            self._advance(query, now_ms)

    def _begin_exchange(self, query: _Query, rank: int, target: Target, now_ms: int) -> None:
        if len(self._exchanges) >= IN_FLIGHT_MAX:
            oldest, other = next(iter(self._exchanges.items()))
            self._end_exchange(oldest, other)
            if other in self._pending:
                # A negative answer from its other servers could be wrong.
                other.answer, other.quality = b"", _NO_ANSWER
                self._finish(other, Outcome.OVERLOAD)
        try:
            exchange = self._sockets.begin(target, query.message, rank, now_ms)
        except OSError:
            return
        # Do not wait for a server that is down: query the next one at the same time.
        is_down = self._health.is_down(target, now_ms)
        query.next_ms = now_ms if is_down else now_ms + min(FAILOVER_MS, self._timeout_ms)
        self._health.record_query(target, now_ms)
        self._exchanges[exchange] = query
        query.exchanges.append(exchange)

    def _keep_best(self, query: _Query, exchange: Exchange, answer: bytes, now_ms: int) -> None:
        """Keep a response if it is the best so far. After an error or truncation, try the next server at once."""
        quality = _quality(answer, is_tcp=query.client.is_tcp)
        if _preference(quality, exchange.rank) < _preference(query.quality, query.rank):
            query.answer, query.quality, query.rank = answer, quality, exchange.rank
        if quality > _NEGATIVE:
            query.next_ms = now_ms

    def _finish(self, query: _Query, outcome: Outcome) -> None:
        """Respond to a query, and to the equal ones that cannot expect anything better."""
        equal = self._equal[query.key]
        finished = list(equal.forwarded) if query.quality == _FINAL else [query]
        for item in finished:
            equal.forwarded.remove(item)
            self._pending.remove(item)
            self._queue.discard(item)
        if query.quality == _NEGATIVE or not equal.forwarded:
            finished += equal.take_waiting()
        if not equal.forwarded:
            del self._equal[query.key]
        # This comes last, because a TCP client may send its next query from within `reply`.
        for item in finished:
            self._respond(item, query.answer, outcome)

    def _respond(self, query: _Query, answer: bytes, outcome: Outcome) -> None:
        self._same_questions[query.question] -= 1
        if not self._same_questions[query.question]:
            del self._same_questions[query.question]
        self.outcomes[outcome] += 1
        query.client.reply(readdressed(answer, query.message) if answer else failure(query.message, SERVFAIL))

    def _end_exchange(self, exchange: Exchange, query: _Query) -> None:
        del self._exchanges[exchange]
        query.exchanges.remove(exchange)
        self._sockets.end(exchange)


def _has_due_target(query: _Query, now_ms: int) -> bool:
    """Return whether another server must be queried now. After a negative answer, all that are left are due."""
    is_due = query.quality == _NEGATIVE or (query.quality > _NEGATIVE and now_ms >= query.next_ms)
    return is_due and bool(query.targets)


def _quality(answer: bytes, *, is_tcp: bool) -> int:
    code = answer[3] & RCODE_MASK
    if code in (SERVFAIL, REFUSED, NOTIMP):
        return _FAILURE
    if answer[2] & TRUNCATED:
        return _TRUNCATED_ANSWER if is_tcp else _FINAL
    if code or any(answer[6:8]):
        return _NEGATIVE if code == NXDOMAIN else _FINAL
    # Like glibc, take an empty response from a server that is neither authoritative nor recursive for a refusal.
    is_referral = not (answer[2] & _AUTHORITATIVE or answer[3] & _RECURSION_AVAILABLE or any(answer[10:12]))
    return _FAILURE if is_referral else _NEGATIVE


def _preference(quality: int, rank: int) -> tuple[int, int, int]:
    """Return a key that sorts the best response first. A truncated answer beats a negative one from a later server."""
    return _NEGATIVE if quality == _TRUNCATED_ANSWER else quality, rank, quality


@dataclass(slots=True)
class _State:
    unanswered_since_ms: int | None = None
    """When the first query without a response was sent; None if the server has responded since the last query."""
    retried_ms: int | None = None
    """When the next query was sent after that one had counted as lost."""
    last_query_ms: int = 0
    """When the last query was sent."""


class Silence:
    """Tracks unresponsive servers, separately for UDP and TCP, and orders the servers for each query.

    Servers are tried in the order of `resolv.conf`. A server is silent once a query is lost, and down once a later one
    is lost too, without any response in between. It then comes last. Every `UNRESPONSIVE_RETRY_MS`, one query is sent
    to it and to the next server in parallel, so its recovery is detected without delaying any query.
    """

    def __init__(self) -> None:
        self._states: dict[Target, _State] = {}

    def record_query(self, target: Target, now_ms: int) -> None:
        """Record that a query was sent."""
        if target not in self._states and len(self._states) >= TRACKED_MAX:
            self._states.clear()
        state = self._states.setdefault(target, _State())
        state.last_query_ms = now_ms
        if state.unanswered_since_ms is None:
            state.unanswered_since_ms = now_ms
        elif state.retried_ms is None and self.is_silent(target, now_ms):
            state.retried_ms = now_ms

    def record_response(self, target: Target) -> None:
        """Record a response, including an error."""
        if target in self._states:
            self._states[target].unanswered_since_ms = self._states[target].retried_ms = None

    def is_silent(self, target: Target, now_ms: int) -> bool:
        """Return whether a server has lost a query, and has not responded since."""
        state = self._states.get(target)
        return (
            state is not None
            and state.unanswered_since_ms is not None
            and now_ms - state.unanswered_since_ms >= SILENT_MS
        )

    def is_down(self, target: Target, now_ms: int) -> bool:
        """Return whether a silent server has also lost a later query."""
        state = self._states.get(target)
        return state is not None and state.retried_ms is not None and now_ms - state.retried_ms >= SILENT_MS

    def ordered(self, targets: Iterable[Target], now_ms: int) -> list[Target]:
        """Return the servers in the order in which to try them."""
        responsive: list[Target] = []
        down: list[Target] = []
        for target in targets:
            (down if self.is_down(target, now_ms) else responsive).append(target)
        down.sort(key=lambda target: self._states[target].last_query_ms)
        if down and now_ms - self._states[down[0]].last_query_ms >= UNRESPONSIVE_RETRY_MS:
            return [down[0], *responsive, *down[1:]]
        return responsive + down

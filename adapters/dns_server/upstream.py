"""Forwards queries for foreign names to the name servers of this host, one after another, until one answers.

The worker passes queries to `ask`, epoll events to `handle`, and calls `expire` regularly. Each client gets exactly one
answer.

If a server refuses, the next one is asked at once; if it does not respond, after `FAILOVER_MS`, because resolvers give
up after a few seconds. Earlier servers may still answer. If any server knows the name, its answer is used. The answer
that a name does not exist counts only from the first server, because that may know names that others do not. It counts
from the others if the first one does not respond.

A query is forwarded over the transport on which it came, because clients use TCP to get a complete answer. If no server
supports TCP, UDP is used as well: the answer may fit there, although it was too long for the client's first query.
"""

from __future__ import annotations

import select
from collections import OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Protocol

from adapters.dns_server.exchange import Exchange, Target
from adapters.dns_server.wire import NOTIMP, NXDOMAIN, REFUSED, SERVFAIL, failure, question_of

IN_FLIGHT_MAX = 1_024
"""Exchanges with servers that are open at a time. If there are more, the oldest one is ended."""
DUPLICATES_MAX = 64
"""Open queries with the same question. If there are more, servers forward the query in a loop, or it is a flood."""
SERVERS_PER_QUERY_MAX = 4
"""Servers to which one query is sent. Resolvers use three."""
FAILOVER_MS = 500
"""After this time without an answer, the next server is asked as well."""
_CODE = 0x0F
_TRUNCATED = 0x02
_FINAL, _NO_SUCH_NAME, _TRUNCATED_ANSWER, _FAILURE, _NO_ANSWER = range(5)
"""The quality of an answer, the best first: final; no such name or record type; truncated; an error; no answer yet."""
SILENT_MS = 1_500
"""A server counts as silent if it has not responded for this time after a query. For comparison: musl waits for 5 s
altogether, unbound for 1.9 s."""
UNRESPONSIVE_RETRY_MS = 5_000
"""Interval between two queries to a silent server while others answer."""
KNOWN_MAX = 64
"""Servers that are remembered, counted separately for UDP and TCP. `resolv.conf` lists fewer."""


class Client(Protocol):
    """The client that waits for an answer."""

    is_tcp: bool
    """The query came over TCP."""

    def reply(self, message: bytes) -> None:
        """Send the answer to the client, truncated if it is too large."""


@dataclass(slots=True, eq=False)
class _Query:
    message: bytes
    question: bytes
    client: Client
    targets: list[tuple[int, Target]]
    """The servers that remain to be asked, in order, each with its rank: its place in `resolv.conf`."""
    next_ms: int
    """When the next server is asked."""
    exchanges: list[Exchange] = field(default_factory=list)
    """Exchanges with servers that have not answered yet."""
    answer: bytes = b""
    """The best answer so far."""
    quality: int = _NO_ANSWER
    """The quality of that answer."""
    rank: int = 0
    """The rank of the server that gave it."""


class Upstream:
    """All queries that wait for upstream servers."""

    def __init__(self, poll: select.epoll, timeout_ms: int, now_ms: Callable[[], int]) -> None:
        """`timeout_ms` is how long one server may take to answer."""
        self._poll = poll
        self._timeout_ms = timeout_ms
        self._now_ms = now_ms
        self._silence = Silence()
        self._waiting: dict[_Query, None] = {}
        self._same_questions: dict[bytes, int] = {}
        self._exchanges: OrderedDict[int, tuple[Exchange, _Query]] = OrderedDict()
        """By descriptor, the oldest first. An exchange stays open after its query was answered, so that a slow server
        is not mistaken for a silent one."""

    def __len__(self) -> int:
        return len(self._waiting)

    def ask(self, message: bytes, client: Client, servers: tuple[tuple[str, int], ...]) -> None:
        """Forward a query. The client gets an answer in any case: if no server answers, an error."""
        question, now_ms = question_of(message).lower(), self._now_ms()
        if self._same_questions.get(question, 0) >= DUPLICATES_MAX:
            client.reply(failure(message, SERVFAIL))
            return
        self._same_questions[question] = self._same_questions.get(question, 0) + 1
        targets: list[tuple[int, Target]] = []
        for is_tcp in (True, False) if client.is_tcp else (False,):
            ranks = {(server, is_tcp): len(targets) + rank for rank, server in enumerate(servers)}
            targets += [
                (ranks[target], target) for target in self._silence.ordered(ranks, now_ms)[:SERVERS_PER_QUERY_MAX]
            ]
        query = _Query(message, question, client, targets, now_ms)
        self._waiting[query] = None
        self._advance(query, now_ms)

    def handle(self, fd: int, events: int) -> bool:
        """Handle an epoll event; return False if the descriptor belongs to no exchange."""
        if fd not in self._exchanges:
            return False
        exchange, query = self._exchanges[fd]
        now_ms, before = self._now_ms(), exchange.events
        try:
            answer = exchange.handle(events)
        except OSError as error:
            if isinstance(error, ConnectionError):
                self._silence.note_response(exchange.target)
            self._end_exchange(exchange, query)
            query.next_ms = now_ms
        else:
            if not answer:
                if exchange.events != before:
                    self._poll.modify(fd, exchange.events)
                return True
            self._silence.note_response(exchange.target)
            self._end_exchange(exchange, query)
            self._keep_best(query, exchange, answer, now_ms)
        self._advance(query, now_ms)
        return True

    def expire(self) -> None:
        """End exchanges after `timeout_ms`, and ask further servers."""
        now_ms = self._now_ms()
        while self._exchanges:
            exchange, query = next(iter(self._exchanges.values()))
            if now_ms - exchange.sent_ms < self._timeout_ms:
                break
            self._end_exchange(exchange, query)
            query.next_ms = now_ms
        for query in tuple(self._waiting):
            self._advance(query, now_ms)

    def _advance(self, query: _Query, now_ms: int) -> None:
        """Ask the next servers whose time has come. Answer the client if no better answer can be expected."""
        if query not in self._waiting:
            return
        while query.quality > _NO_SUCH_NAME and query.targets and now_ms >= query.next_ms:
            self._ask_next(query, now_ms)
        if not any(self._is_awaited(query, exchange, now_ms) for exchange in query.exchanges):
            if query.quality > _NO_SUCH_NAME and query.targets:
                return
            self._finish(query)

    def _is_awaited(self, query: _Query, exchange: Exchange, now_ms: int) -> bool:
        """Return whether the answer of this server may be better than the present one."""
        age_ms = now_ms - exchange.sent_ms
        if query.quality in (_FINAL, _NO_ANSWER):
            return query.quality == _NO_ANSWER
        if query.quality > _NO_SUCH_NAME:
            return age_ms < FAILOVER_MS or not self._silence.is_silent(exchange.target, now_ms)
        return (
            exchange.rank < query.rank and age_ms < SILENT_MS and not self._silence.is_silent(exchange.target, now_ms)
        )

    def _ask_next(self, query: _Query, now_ms: int) -> None:
        rank, target = query.targets.pop(0)
        if len(self._exchanges) >= IN_FLIGHT_MAX:
            oldest, other = next(iter(self._exchanges.values()))
            self._end_exchange(oldest, other)
            if other is not query:
                other.targets.clear()
                self._advance(other, now_ms)
        try:
            exchange = Exchange(target, query.message, rank, now_ms)
        except OSError:
            return
        # Queries do not wait for a silent server: the next one is asked at the same time.
        is_silent = self._silence.is_silent(target, now_ms)
        query.next_ms = now_ms if is_silent else now_ms + min(FAILOVER_MS, self._timeout_ms)
        self._silence.note_query(target, now_ms)
        self._poll.register(exchange.socket, exchange.events)
        self._exchanges[exchange.socket.fileno()] = exchange, query
        query.exchanges.append(exchange)

    def _keep_best(self, query: _Query, exchange: Exchange, answer: bytes, now_ms: int) -> None:
        """Keep an answer if it is the best so far. If it is an error or truncated, ask the next server at once."""
        quality = _quality(answer, is_tcp=query.client.is_tcp)
        if (quality, exchange.rank) < (query.quality, query.rank):
            query.answer, query.quality, query.rank = answer, quality, exchange.rank
        if quality > _NO_SUCH_NAME:
            query.next_ms = now_ms

    def _finish(self, query: _Query) -> None:
        del self._waiting[query]
        self._same_questions[query.question] -= 1
        if not self._same_questions[query.question]:
            del self._same_questions[query.question]
        query.client.reply(query.answer or failure(query.message, SERVFAIL))

    def _end_exchange(self, exchange: Exchange, query: _Query) -> None:
        # Closing the socket also removes it from epoll.
        del self._exchanges[exchange.socket.fileno()]
        query.exchanges.remove(exchange)
        exchange.socket.close()


def _quality(answer: bytes, *, is_tcp: bool) -> int:
    code = answer[3] & _CODE
    if code in (SERVFAIL, REFUSED, NOTIMP):
        return _FAILURE
    if answer[2] & _TRUNCATED:
        return _TRUNCATED_ANSWER if is_tcp else _FINAL
    return _NO_SUCH_NAME if code == NXDOMAIN or (not code and answer[6:8] == b"\0\0") else _FINAL


@dataclass(slots=True)
class _State:
    unanswered_since_ms: int | None = None
    """When the first query without a response was sent; None if the server has responded since the last query."""
    last_query_ms: int = 0
    """When the last query was sent."""


class Silence:
    """Remembers which servers do not respond, separately for UDP and TCP, and decides in which order they are asked.

    That is the order of `resolv.conf`, as with resolvers. A server is silent if it has not responded to anything for
    `SILENT_MS`. Silent servers come last, and no query waits for them. Every `UNRESPONSIVE_RETRY_MS`, a query goes to a
    silent server first and to the next server at the same time. So the return of a server is noticed without a delay
    for any query.
    """

    def __init__(self) -> None:
        self._states: dict[Target, _State] = {}

    def note_query(self, target: Target, now_ms: int) -> None:
        """Note that a query was sent."""
        if target not in self._states and len(self._states) >= KNOWN_MAX:
            self._states.clear()
        state = self._states.setdefault(target, _State())
        state.last_query_ms = now_ms
        if state.unanswered_since_ms is None:
            state.unanswered_since_ms = now_ms

    def note_response(self, target: Target) -> None:
        """Note a response. An error counts, too."""
        if target in self._states:
            self._states[target].unanswered_since_ms = None

    def is_silent(self, target: Target, now_ms: int) -> bool:
        """Return whether a server is silent."""
        state = self._states.get(target)
        return (
            state is not None
            and state.unanswered_since_ms is not None
            and now_ms - state.unanswered_since_ms >= SILENT_MS
        )

    def ordered(self, targets: Iterable[Target], now_ms: int) -> list[Target]:
        """Return servers in the order in which they should be asked."""
        audible: list[Target] = []
        silent: list[Target] = []
        for target in targets:
            (silent if self.is_silent(target, now_ms) else audible).append(target)
        silent.sort(key=lambda target: self._states[target].last_query_ms)
        if silent and now_ms - self._states[silent[0]].last_query_ms >= UNRESPONSIVE_RETRY_MS:
            return [silent[0], *audible, *silent[1:]]
        return audible + silent

"""Lets a burst of equal queries share the responses to the first few, and thereby ends forwarding loops.

`upstream.py` forwards up to `DUPLICATES_MAX` equal queries independently, so that one lost datagram delays only one
client. Further ones wait here for a response to those. In a forwarding loop, each of the first few waits for the next,
so the loop stops here, and unwinds when the waiting query expires.
"""

from collections import deque
from dataclasses import dataclass, field

from adapters.dns_server.wire import HEADER_SIZE, question_of

DUPLICATES_MAX = 16
"""The number of equal queries that are forwarded at the same time."""
Key = tuple[bytes, bool]


@dataclass(slots=True)
class EqualQueries[Query]:
    """Pending queries that have the same `key_of`. At least one of them is being forwarded."""

    forwarded: list[Query] = field(default_factory=list)
    waiting: deque[tuple[int, Query]] = field(default_factory=deque)
    """Oldest first, each with the time at which it expires."""

    def take_waiting(self, until_ms: int | None = None) -> list[Query]:
        """Remove and return the waiting queries that have expired at a time; by default all."""
        queries = []
        while self.waiting and (until_ms is None or self.waiting[0][0] <= until_ms):
            queries.append(self.waiting.popleft()[1])
        return queries


def key_of(query: bytes, *, is_tcp: bool) -> Key:
    """Return all that can influence the response: the transport, and the query without its ID and letter case."""
    question = question_of(query)
    name_end = HEADER_SIZE + len(question[:-4])
    return query[2:HEADER_SIZE] + question[:-4].lower() + query[name_end:], is_tcp


def readdressed(response: bytes, query: bytes) -> bytes:
    """Return a response with the ID and the letter case of this query. Some clients verify both (0x20 encoding)."""
    end = HEADER_SIZE + (len(question_of(query)) if response[4:6] == b"\0\1" else 0)
    return query[:2] + response[2:HEADER_SIZE] + query[HEADER_SIZE:end] + response[end:]

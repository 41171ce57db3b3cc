"""The names of the weave domain with their records, and the fast path that answers ordinary queries.

The agent's messages fill the table (`Table.set`); the worker calls `Table.answer` for each query. All records are
stored as encoded bytes, so an answer only needs a lookup, a shuffle and a join.

Names are stored in wire format and in lower case. An encoded name can be converted to lower case as a whole, because
the length bytes of its labels are never letters. Only ordinary queries are understood here, with or without EDNS. For
all others, `answer` returns None, and the worker passes them to `slow_path.py` or to upstream servers.

If a name such as `_http._tcp.web` exists, the names above it exist, too, without records (RFC 8020).
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Sequence

from adapters.dns_server.wire import (
    AAAA,
    ANY,
    HEADER_SIZE,
    OPT,
    OPT_HEAD_SIZE,
    PTR,
    SOA,
    SRV,
    TCP_SIZE_MAX,
    TXT,
    UDP_SIZE_MAX,
    UDP_SIZE_MIN,
    ZONE_TYPES,
    A,
    authority,
    labels_of,
    name_bytes,
    plain_address,
    record,
    records_that_fit,
    reverse_name,
    service_data,
    text_data,
)

RECORDS_MAX = 500_000
"""They take some 300 MB. Names beyond this limit are not answered, and the status says so."""
SHUFFLE_EVERY = 16
"""Answers whose records are only rotated before they are shuffled again. Rotating distributes the first place as
evenly, and is cheaper."""
_ARPA = b"\x04arpa\0"
_QUERY = b"\0\1\0\0\0\0"
"""The counts in the header of an ordinary query: one question, no answers, no authority records."""
_OK = (b"\x84\x80\0\1", b"\x85\x80\0\1")
"""Flags and question count of an answer: response, authoritative, recursion available. The first is for queries without
the flag "recursion desired", the second for those with it, because the answer must repeat it."""
_ONE = b"\0\1"
_MISSING = (b"\x84\x83\0\1", b"\x85\x83\0\1")
_TRUNCATED = 0x02
_IS_IN_FIRST_RANK = 0
HostRow = tuple[str, bytes, int, int]
"""Name with upper and lower case; address in 16 bytes; time to live in seconds; rank."""
ServiceRow = tuple[str, int, int, int, int, int]
"""Target, port, priority, weight, time to live in seconds, rank."""
TextRow = tuple[str, int]
"""Text, time to live in seconds."""
Entry = tuple[int, str, str, int]
"""Rank, key, name with its case, time to live in seconds."""
READY_MAX = 8_192
"""Answers that are kept as they were sent: some 3 MB. Beyond that, all are dropped, and made anew when asked for."""
SLACK = 16
"""A heap is rebuilt when it contains more removed entries than existing ones, plus this number."""


class Records:
    """The records of one name and one type. In answers, those with the lowest rank come first."""

    __slots__ = ("_ranks", "_rotations_left", "body", "count", "kind")

    def __init__(self, kind: bytes, ranked: Sequence[tuple[int, bytes]]) -> None:
        self.kind = kind
        """Type and class."""
        self.count = len(ranked).to_bytes(2)
        """The number of records, encoded as in a header."""
        self.body = b"".join(data for _, data in ranked)
        """All encoded records."""
        self._rotations_left = 0
        self._ranks: Sequence[list[bytes]] = ()
        if len(ranked) > 1:
            by_rank: dict[int, list[bytes]] = {}
            for rank, data in ranked:
                by_rank.setdefault(rank, []).append(data)
            self._ranks = [by_rank[rank] for rank in sorted(by_rank)]

    def __len__(self) -> int:
        return int.from_bytes(self.count)

    def shuffled(self) -> bytes:
        """Return all encoded records, in another order than the last time."""
        if not self._ranks:
            return self.body
        if self._rotations_left:
            self._rotations_left -= 1
            first = self._ranks[_IS_IN_FIRST_RANK]
            size = len(first[0])
            # Address records have the same size, so the bytes can be rotated directly. Others are rare.
            if have_one_size(first, size):
                end, at = size * len(first), size * int(random.random() * len(first))
                return self.body[at:end] + self.body[:at] + self.body[end:]
        self._rotations_left = SHUFFLE_EVERY
        for rank in self._ranks:
            random.shuffle(rank)
        self.body = b"".join(data for rank in self._ranks for data in rank)
        return self.body


def have_one_size(records: list[bytes], size: int) -> bool:
    """Return whether these are address records, which all have the same size. O(1)."""
    return records[0][2:6] in (A, AAAA) and len(records[-1]) == size


Node = tuple[Records, ...]
"""The records of a name, one item for each type. There are usually one or two, so a tuple is faster and smaller than a
dictionary."""


class Table:
    """All names that the name server answers itself."""

    def __init__(self, domain: str, ttl_s: int, serial: int) -> None:
        """Create a table without names for `domain`, which must be absolute and in lower case."""
        self._domain = name_bytes(domain)
        self._depth = len(labels_of(self._domain) or ())
        data = authority(domain, ttl_s, serial)
        self._missing = record(SOA, ttl_s, data, self._domain)
        self._apex: Node = (Records(SOA, ((0, record(SOA, ttl_s, data)),)),)
        self._names: dict[bytes, Node] = {self._domain: self._apex}
        self._descendants: dict[bytes, int] = {}
        self._addresses: dict[bytes, tuple[bytes, ...]] = {}
        self._reverse = Reverse()
        self._ready: dict[bytes, tuple[bytes, Node, bytes]] = {}
        """Answers to frequent queries: name, its records, and the answer. The key is the query, and neither has the id.
        An answer counts only while the name has the same records, so a change of names need not look for answers."""
        self.records = 0
        """The number of records."""
        self.left_out = 0
        """Names that were ignored because of `RECORDS_MAX`."""

    def set(
        self,
        key: str,
        hosts: Sequence[HostRow],
        services: Sequence[ServiceRow],
        texts: Sequence[TextRow],
        aliased: Sequence[bytes] = (),
    ) -> None:
        """Set all records of a name; without records the name is removed. `key` is the name in lower case.

        For the addresses in `aliased` the name is only an alias: reverse lookups prefer their other names.
        """
        name = name_bytes(key)
        self._remove(name, key)
        count = len(hosts) + len(services) + len(texts)
        if not count:
            return
        if self.records + count > RECORDS_MAX:
            self.left_out += 1
            return
        by_kind: dict[bytes, list[tuple[int, bytes]]] = {}
        for _, address, ttl_s, rank in hosts:
            plain = plain_address(address)
            kind = A if len(plain) == 4 else AAAA
            by_kind.setdefault(kind, []).append((rank, record(kind, ttl_s, plain)))
        for target, port, priority, weight, ttl_s, rank in services:
            data = service_data(priority, weight, port, target)
            by_kind.setdefault(SRV, []).append((rank, record(SRV, ttl_s, data)))
        for text, ttl_s in texts:
            by_kind.setdefault(TXT, []).append((0, record(TXT, ttl_s, text_data(text))))
        self._add(name, tuple(Records(kind, _unique(rows)) for kind, rows in by_kind.items()))
        if hosts:
            self._addresses[name] = tuple(dict.fromkeys(address for _, address, _, _ in hosts))
            named: dict[bytes, Entry] = {}
            aliases = frozenset(aliased)
            for host, address, ttl_s, rank in hosts:
                # Most names are in lower case. Then the same string object is used twice, to save memory.
                named.setdefault(address, (2 * rank + (address in aliases), key, key if host == key else host, ttl_s))
            for address, entry in named.items():
                self._set_reverse(address, self._reverse.add(address, entry))

    def answer(self, query: bytes, *, is_tcp: bool = False) -> bytes | None:
        """Return the answer to an ordinary query for a name of this table; None for every other query."""
        ready = self._ready.get(query[2:])
        if ready is not None and self._names.get(ready[0]) is ready[1]:
            return query[:2] + ready[2]
        end = query.find(0, HEADER_SIZE)
        if end < 0 or query[4:10] != _QUERY or query[2] > 1:
            return None
        question_end = end + 5
        room = TCP_SIZE_MAX if is_tcp else UDP_SIZE_MIN
        extra = b""
        if query[10:12] != b"\0\0" or len(query) != question_end:
            size = _edns_size(query, question_end)
            if size < 0:
                return None
            extra = OPT
            if not is_tcp:
                room = max(UDP_SIZE_MIN, min(size, UDP_SIZE_MAX))
        name = query[HEADER_SIZE : end + 1].lower()
        node = self._names.get(name)
        if node is None:
            if query[HEADER_SIZE] + HEADER_SIZE + 1 == end:
                # The domain is appended to a single label. Such a query is never forwarded.
                node = self._names.get(name[:-1] + self._domain)
            elif not name.endswith(self._domain):
                # It is also appended to names such as `web.shop`, if the result exists, because musl does not append
                # search domains to names with a dot. The root has no name.
                node = self._names.get(name[:-1] + self._domain) if name != b"\0" else None
                if not node:
                    return None
        kind = query[end + 1 : question_end]
        for records in node or ():
            if records.kind == kind:
                break
        else:
            answer = self._answer_without_records(query, question_end, node, extra, room)
            if answer is not None and kind != ANY and not is_tcp:
                self._keep(query, question_end, node, answer)
            return answer
        body = records.shuffled()
        size = question_end + len(body) + len(extra)
        if size > room:
            return _truncated(query, question_end, body, extra, room)
        counts = records.count + (b"\0\0\0\1" if extra else b"\0\0\0\0")
        answer = b"".join((query[:2], _OK[query[2]], counts, query[HEADER_SIZE:question_end], body, extra))
        if records.count == _ONE and not is_tcp:
            self._keep(query, question_end, node, answer)
        return answer

    def _keep(self, query: bytes, question_end: int, node: Node | None, answer: bytes) -> None:
        """Keep an answer for the next query with the same bytes, if that query can come."""
        name = query[HEADER_SIZE : question_end - 4].lower()
        if node is None or self._names.get(name) is not node or len(query) > question_end + OPT_HEAD_SIZE:
            # The name does not exist, was completed with the domain, or the query has options, such as a random number.
            return
        if len(self._ready) >= READY_MAX:
            self._ready.clear()
        self._ready[query[2:]] = (name, node, answer[2:])

    def _answer_without_records(
        self, query: bytes, question_end: int, node: Node | None, extra: bytes, room: int
    ) -> bytes | None:
        """Answer a question for which there are no records of that type; None if it must be forwarded."""
        name, kind = query[HEADER_SIZE : question_end - 4], query[question_end - 4 : question_end]
        if kind[2:] != b"\0\1" or len(name) > 255:
            return None
        labels = labels_of(name)
        if labels is None:
            return None
        # Host names are found without the domain, too. But a question about a zone without the domain means a foreign
        # one: `com` is a top-level domain.
        may_be_foreign = (node is None and len(labels) > 1) or kind in ZONE_TYPES
        if may_be_foreign and b"".join(labels[-self._depth :]).lower() + b"\0" != self._domain:
            return None
        is_reverse = name.lower().endswith(_ARPA) and not self._domain.endswith(_ARPA)
        if is_reverse and kind not in (PTR, ANY):
            # The address may belong to a foreign zone, whose servers may have such records.
            return None
        flags = (_MISSING if node is None else _OK)[query[2]]
        if node and kind == ANY:
            body = b"".join(records.shuffled() for records in node)
            count = sum(len(records) for records in node)
            if question_end + len(body) + len(extra) > room:
                return _truncated(query, question_end, body, extra, room)
            counts = count.to_bytes(2) + b"\0\0"
        else:
            body, counts = self._missing, b"\0\0\0\1"
        more = b"\0\1" if extra else b"\0\0"
        return b"".join((query[:2], flags, counts, more, query[HEADER_SIZE:question_end], body, extra))

    def _add(self, name: bytes, node: Node) -> None:
        self.records += sum(len(records) for records in node)
        self._names[name] = self._apex + node if name == self._domain else node
        for above in self._ancestors(name):
            self._descendants[above] = self._descendants.get(above, 0) + 1
            self._names.setdefault(above, ())

    def _remove(self, name: bytes, key: str) -> None:
        node = self._names.get(name)
        if not node or node is self._apex:
            return
        self.records -= sum(len(records) for records in node if records.kind != SOA)
        if name == self._domain:
            self._names[name] = self._apex
        elif name in self._descendants:
            self._names[name] = ()
        else:
            del self._names[name]
        for above in self._ancestors(name):
            self._descendants[above] -= 1
            if not self._descendants[above]:
                del self._descendants[above]
                if not self._names[above]:
                    del self._names[above]
        for address in self._addresses.pop(name, ()):
            self._set_reverse(address, self._reverse.remove(address, key))

    def _ancestors(self, name: bytes) -> list[bytes]:
        """Return the names between `name` and the domain."""
        labels = labels_of(name) or []
        return [b"".join(labels[count:]) + b"\0" for count in range(1, len(labels) - self._depth)]

    def _set_reverse(self, address: bytes, entry: Entry | None) -> None:
        """Set the answer to the reverse lookup of an address; None removes it."""
        name = reverse_name(address)
        if entry is None:
            del self._names[name]
            return
        _, _, host, ttl_s = entry
        self._names[name] = (Records(PTR, ((0, record(PTR, ttl_s, name_bytes(host))),)),)


def _unique(rows: list[tuple[int, bytes]]) -> list[tuple[int, bytes]]:
    """Remove duplicate records, as they arise if a name is written in two ways. The lowest rank is kept."""
    best: dict[bytes, tuple[int, bytes]] = {}
    for rank, data in rows:
        # Everything except the time to live.
        what = data[:6] + data[10:]
        best[what] = min((rank, data), best.get(what, (rank, data)))
    return list(best.values())


def _edns_size(query: bytes, at: int) -> int:
    """Return the UDP size in the query's OPT record; -1 if anything other than such a record follows the question."""
    rest = query[at:]
    is_opt = query[10:12] == b"\0\1" and len(rest) >= OPT_HEAD_SIZE and rest[:3] == OPT[:3] and rest[6] == 0
    if not is_opt or int.from_bytes(rest[9:11]) != len(rest) - OPT_HEAD_SIZE:
        return -1
    return int.from_bytes(rest[3:5])


def _truncated(query: bytes, question_end: int, body: bytes, extra: bytes, room: int) -> bytes:
    """Return as many records as fit, with the flag "truncated", so that the client asks again over TCP."""
    count, size = records_that_fit(body, room - question_end - len(extra))
    flags = bytearray(_OK[query[2]])
    flags[0] |= _TRUNCATED
    counts = count.to_bytes(2) + (b"\0\0\0\1" if extra else b"\0\0\0\0")
    return b"".join((query[:2], flags, counts, query[HEADER_SIZE:question_end], body[:size], extra))


class _ManyNames:
    __slots__ = ("by_key", "heap")

    def __init__(self, entry: Entry) -> None:
        self.by_key = {entry[1]: entry}
        self.heap = [entry]


class Reverse:
    """The names of all addresses, for reverse lookups (PTR). An answer has the first one by rank, then by name.

    For an address with a single name, as nearly all are, only that entry is stored. Other addresses have a heap of
    entries. Removed entries stay in the heap until they reach its top. So ten thousand names of one address cost no
    more than ten thousand addresses with one name each.
    """

    def __init__(self) -> None:
        self._names: dict[bytes, Entry | _ManyNames] = {}

    def add(self, address: bytes, entry: Entry) -> Entry:
        """Add a new name to an address; return the entry with which the address is now answered."""
        found = self._names.get(address)
        if found is None:
            self._names[address] = entry
            return entry
        if isinstance(found, tuple):
            found = self._names[address] = _ManyNames(found)
        found.by_key[entry[1]] = entry
        heapq.heappush(found.heap, entry)
        if len(found.heap) > 2 * len(found.by_key) + SLACK:
            found.heap = sorted(found.by_key.values())
        return _first(found)

    def remove(self, address: bytes, key: str) -> Entry | None:
        """Remove a name from an address; return the entry with which it is now answered, None if it has no name
        left."""
        found = self._names[address]
        if isinstance(found, tuple) or len(found.by_key) == 1:
            del self._names[address]
            return None
        del found.by_key[key]
        return _first(found)


def _first(names: _ManyNames) -> Entry:
    heap = names.heap
    while names.by_key.get(heap[0][1]) is not heap[0]:
        heapq.heappop(heap)
    return heap[0]

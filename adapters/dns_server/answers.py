"""The authoritative records of the weave domain, and the fast path that answers ordinary queries.

The agent fills the table (`Table.set`), and the server's event loop (the worker, `worker.py`) calls `Table.answer` for
each query. Records are stored in wire format, so a response needs only a lookup, a shuffle and a concatenation.

Names are stored in wire format and in lower case. An encoded name can be lowercased as a whole, because label lengths
are never ASCII letters. Only ordinary queries, with or without EDNS, are handled here. For all others, `answer` returns
None, and the worker passes them to `slow_path.py` or to upstream servers.

The ancestors of a name such as `_http._tcp.web` exist as empty non-terminals (RFC 8020).
"""

import heapq
import random
import struct
from collections.abc import Sequence

from adapters.dns_server.members import Members
from adapters.dns_server.network_names import NetworkNames
from adapters.dns_server.truncation import udp_size
from adapters.dns_server.wire import (
    AAAA,
    ANY,
    HEADER_SIZE,
    HOST_TYPES,
    OPT,
    OPT_HEAD_SIZE,
    PTR,
    RECORD_HEAD_SIZE,
    SOA,
    SRV,
    TCP_SIZE_MAX,
    TRUNCATED,
    TXT,
    UDP_SIZE_MAX,
    UDP_SIZE_MIN,
    ZONE_TYPES,
    A,
    authority,
    labels_of,
    mapped_address,
    name_bytes,
    plain_address,
    question_of,
    record,
    records_that_fit,
    reverse_name,
    service_data,
    text_data,
)
from core.dns.answer_types import NETWORK_KEY_PREFIX, Member, Membership
from core.dns.resolution import preferred

RECORDS_MAX = 500_000
"""These take about 300 MB. Names beyond the limit do not resolve, which the status reports."""
SHUFFLE_EVERY = 16
"""Responses between two shuffles. In between, records are rotated, which is cheaper and equally fair."""
_ARPA = b"\x04arpa\0"
_QUERY = b"\0\1\0\0\0\0"
"""The counts in the header of an ordinary query: one question, no answers, no authority records."""
_OK = (b"\x84\x80\0\1", b"\x85\x80\0\1")
"""The flags (QR, AA, RA) and QDCOUNT of a response, indexed by the query's RD bit, which the response must echo."""
_ONE = b"\0\1"
_NXDOMAIN = (b"\x84\x83\0\1", b"\x85\x83\0\1")
_FIRST_RANK = 0
HostRow = tuple[str, bytes, int, int]
"""Name in its original case; address in 16 bytes; TTL in seconds; rank."""
ServiceRow = tuple[str, int, int, int, int, int]
"""Target, port, priority, weight, TTL in seconds, rank."""
TextRow = tuple[str, int]
"""Text, TTL in seconds."""
Entry = tuple[int, str, str, int]
"""Rank, lower-case name, name in its original case, TTL in seconds."""
CACHE_MAX = 8_192
"""The size of the response cache, about 3 MB. It is cleared when it is full."""
_NO_MEMBERSHIP = Membership()
SLACK = 16
"""A heap is rebuilt when its deleted entries outnumber the live ones by more than this."""


class Records:
    """An RRset: the records of one name and type. Those with the lowest rank come first in responses."""

    __slots__ = ("_rank_numbers", "_ranks", "_rotations_left", "body", "count", "kind")

    def __init__(self, kind: bytes, ranked: Sequence[tuple[int, bytes]]) -> None:
        self.kind = kind
        """Type and class."""
        self.count = len(ranked).to_bytes(2)
        """The number of records, encoded as in a header."""
        self.body = b"".join(data for _, data in ranked)
        """All encoded records."""
        self._rotations_left = 0
        self._ranks: Sequence[list[bytes]] = ()
        self._rank_numbers: int | list[int] = ranked[0][0] if ranked else 0
        """The rank of a single record, or that of each list in `_ranks`."""
        if len(ranked) > 1:
            by_rank: dict[int, list[bytes]] = {}
            for rank, data in ranked:
                by_rank.setdefault(rank, []).append(data)
            self._rank_numbers = sorted(by_rank)
            self._ranks = [by_rank[rank] for rank in self._rank_numbers]

    def __len__(self) -> int:
        return int.from_bytes(self.count)

    def ranked(self) -> list[tuple[int, bytes]]:
        """Return each encoded record with its rank."""
        if isinstance(self._rank_numbers, int):
            return [(self._rank_numbers, self.body)]
        return [(rank, data) for rank, records in zip(self._rank_numbers, self._ranks, strict=True) for data in records]

    def shuffled(self) -> bytes:
        """Return all encoded records, reordered for round-robin."""
        if not self._ranks:
            return self.body
        if self._rotations_left:
            self._rotations_left -= 1
            first = self._ranks[_FIRST_RANK]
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
"""The RRsets of a name. There are usually one or two, so a tuple is faster and smaller than a dictionary."""


class Table:
    """The zone: all names for which this server is authoritative."""

    def __init__(self, domain: str, ttl_s: int, serial: int) -> None:
        """Create a table without names for `domain`, which must be absolute and in lower case."""
        self.domain = name_bytes(domain)
        """The encoded domain."""
        self.domain_name = domain
        self.members = Members()
        self.on_networks = NetworkNames()
        self._full_names: dict[bytes, Node] = {}
        """The names on named networks, with the domain. It is never appended for them, and they have no ancestors."""
        self._depth = len(labels_of(self.domain) or ())
        data = authority(domain, ttl_s, serial)
        self._negative_soa = record(SOA, ttl_s, data, self.domain)
        self._apex: Node = (Records(SOA, ((0, record(SOA, ttl_s, data)),)),)
        self._names: dict[bytes, Node] = {self.domain: self._apex}
        self._descendants: dict[bytes, int] = {}
        self._addresses: dict[str, tuple[bytes, ...]] = {}
        self._reverse = Reverse()
        self._cache: dict[bytes, tuple[bytes, Node, bytes]] = {}
        """The response cache: maps a query to its name, RRsets and response, both without the message ID.

        An entry is valid only while the name has the same RRsets, so updates need no invalidation.
        """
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
        *,
        membership: Membership = _NO_MEMBERSHIP,
    ) -> None:
        """Set all records of a name; without records the name is removed. `key` is the name in lower case.

        For the addresses in `aliased` the name is only an alias: reverse lookups prefer their other names.
        `membership` is needed only if some client may receive other addresses than `hosts`.
        """
        name, is_on_network = name_bytes(key.removeprefix(NETWORK_KEY_PREFIX)), key.startswith(NETWORK_KEY_PREFIX)
        if is_on_network:
            self.records -= sum(map(len, self._full_names.pop(name[:-1] + self.domain, ())))
        else:
            self._remove(name)
        for address in self._addresses.pop(key, ()):
            self._set_reverse(address, self._reverse.remove(address, key))
        count = len(hosts) + len(services) + len(texts)
        is_full = bool(count) and self.records + count > RECORDS_MAX
        self.left_out += is_full
        index = self.on_networks if is_on_network else self.members
        index.set(key.removeprefix(NETWORK_KEY_PREFIX), _NO_MEMBERSHIP if is_full else membership)
        if is_full or not count:
            return
        served = {member.address for member in preferred(membership.members)}
        by_kind: dict[bytes, list[tuple[int, bytes]]] = {}
        for _, address, ttl_s, rank in hosts:
            plain = plain_address(address)
            kind = A if len(plain) == 4 else AAAA
            if not served or address in served:
                by_kind.setdefault(kind, []).append((rank, record(kind, ttl_s, plain)))
        for target, port, priority, weight, ttl_s, rank in services:
            data = service_data(priority, weight, port, target)
            by_kind.setdefault(SRV, []).append((rank, record(SRV, ttl_s, data)))
        for text, ttl_s in texts:
            by_kind.setdefault(TXT, []).append((0, record(TXT, ttl_s, text_data(text))))
        node = tuple(Records(kind, _unique(rows)) for kind, rows in by_kind.items())
        self.records += sum(map(len, node))
        if is_on_network:
            self._full_names[name[:-1] + self.domain] = node
        else:
            self._add(name, node)
        if hosts:
            self._add_reverse(key, hosts, frozenset(aliased))

    def answer(self, query: bytes, *, is_tcp: bool = False) -> bytes | None:
        """Return the response to an ordinary query for a name in this table; None for every other query."""
        cached = self._cache.get(query[2:])
        if cached is not None and self._names.get(cached[0]) is cached[1]:
            return query[:2] + cached[2]
        end = query.find(0, HEADER_SIZE)
        if end < 0 or query[4:10] != _QUERY or query[2] > 1:
            return None
        question_end = end + 5
        size_limit = TCP_SIZE_MAX if is_tcp else UDP_SIZE_MIN
        extra = b""
        if query[10:12] != b"\0\0" or len(query) != question_end:
            size = _edns_size(query, question_end)
            if size < 0:
                return None
            extra = OPT
            if not is_tcp:
                size_limit = max(UDP_SIZE_MIN, min(size, UDP_SIZE_MAX))
        name = query[HEADER_SIZE : end + 1].lower()
        node = self._names.get(name)
        if node is None:
            if query[HEADER_SIZE] + HEADER_SIZE + 1 == end:
                # The domain is appended to a single label. Such a query is never forwarded.
                node = self._names.get(name[:-1] + self.domain)
            elif not name.endswith(self.domain):
                # It is also appended to names such as `web.shop`, if the result exists, because musl does not apply
                # search domains to names with a dot. The root name is excluded.
                node = self._names.get(name[:-1] + self.domain) if name != b"\0" else None
                if not node:
                    return None
        if not node and self._full_names:
            node = self._full_names.get(name, node)
        kind = query[end + 1 : question_end]
        for records in node or ():
            if records.kind == kind:
                break
        else:
            answer = self._answer_without_records(query, question_end, node, extra, size_limit)
            if answer is not None and kind != ANY and not is_tcp:
                self._cache_response(query, question_end, node, answer)
            return answer
        body = records.shuffled()
        size = question_end + len(body) + len(extra)
        if size > size_limit:
            return _truncated(query, question_end, body, extra, size_limit)
        counts = records.count + (b"\0\0\0\1" if extra else b"\0\0\0\0")
        answer = b"".join((query[:2], _OK[query[2]], counts, query[HEADER_SIZE:question_end], body, extra))
        if records.count == _ONE and not is_tcp:
            self._cache_response(query, question_end, node, answer)
        return answer

    def group_of(self, addresses: Sequence[bytes]) -> str:
        """Return the DNS group of the local container with these addresses; empty if it has none."""
        return self.members.group_of(addresses)

    def membership(self, key: str) -> Membership:
        """Return the addresses for a key of the zone, with their containers as far as they are known."""
        if (membership := self.members.by_name.get(key)) is not None:
            return membership
        if key.startswith(NETWORK_KEY_PREFIX):
            return self.on_networks.get(key.removeprefix(NETWORK_KEY_PREFIX))
        if key not in self._addresses:
            return _NO_MEMBERSHIP
        members = [
            Member(mapped_address(data[RECORD_HEAD_SIZE:]), int.from_bytes(data[6:10]), rank)
            for records in self._names[name_bytes(key)]
            if records.kind in (A, AAAA)
            for rank, data in records.ranked()
        ]
        return Membership(members)

    def answer_with(self, query: bytes, members: Sequence[Member], *, is_tcp: bool) -> bytes | None:
        """Return the response to a well-formed query, as if its name had exactly these addresses."""
        question = question_of(query)
        kind, end = question[-4:], HEADER_SIZE + len(question)
        if members and kind not in (A, AAAA) and (reply := self.answer(query, is_tcp=is_tcp)) and any(reply[6:8]):
            # Other records are the same for all clients.
            return reply
        rows = [(member.rank, member.ttl_s, plain_address(member.address)) for member in members]
        size = {A: 4, AAAA: 16}.get(kind)
        ranked = _unique([(rank, record(kind, ttl_s, data)) for rank, ttl_s, data in rows if len(data) == size])
        query = query[:2] + bytes((query[2] & 1,)) + query[3:]
        extra = OPT if any(query[10:12]) else b""
        body = Records(kind, ranked).shuffled() or self._negative_soa
        size_limit = TCP_SIZE_MAX if is_tcp else udp_size(query)
        if ranked and end + len(body) + len(extra) > size_limit:
            return _truncated(query, end, body, extra, size_limit)
        counts = struct.pack("!3H", len(ranked), not ranked, bool(extra))
        return b"".join((query[:2], (_OK if members else _NXDOMAIN)[query[2]], counts, question, body, extra))

    def with_full_name(self, reply: bytes) -> bytes:
        """Append the domain to the name in a PTR response, if it is on a named network, such as `web-1.shop_default`.

        Only containers resolve the short name. A host would send it to its LAN's DNS server.
        """
        start = HEADER_SIZE + len(question_of(reply))
        if reply[6:8] != _ONE or reply[start + 2 : start + 6] != PTR:
            return reply
        _, _, ttl_s, size = struct.unpack_from("!H4sIH", reply, start)
        end = start + RECORD_HEAD_SIZE + size
        name = reply[start + RECORD_HEAD_SIZE : end - 1] + self.domain
        if name.lower() not in self._full_names or len(name) > 255:
            return reply
        return reply[:start] + record(PTR, ttl_s, name) + reply[end:]

    def _cache_response(self, query: bytes, question_end: int, node: Node | None, answer: bytes) -> None:
        """Cache a response, if an identical query is likely."""
        name = query[HEADER_SIZE : question_end - 4].lower()
        if node is None or self._names.get(name) is not node or len(query) > question_end + OPT_HEAD_SIZE:
            # The name does not exist or had the domain appended, or the query has EDNS options, such as a cookie.
            return
        if len(self._cache) >= CACHE_MAX:
            self._cache.clear()
        self._cache[query[2:]] = (name, node, answer[2:])

    def _answer_without_records(
        self, query: bytes, question_end: int, node: Node | None, extra: bytes, size_limit: int
    ) -> bytes | None:
        """Answer a query that matches no RRset: NXDOMAIN, NODATA or ANY. Return None if it must be forwarded."""
        name, kind = query[HEADER_SIZE : question_end - 4], query[question_end - 4 : question_end]
        if kind[2:] != b"\0\1" or len(name) > 255:
            return None
        labels = labels_of(name)
        if labels is None:
            return None
        # Host names also resolve without the domain, but a zone-level query for a single label is for an external zone,
        # such as `com`. A container named `example.com` must not hide that domain's other records either.
        is_reverse = name.lower().endswith(_ARPA) and not self.domain.endswith(_ARPA)
        is_ours = node is not None and (kind in HOST_TYPES or kind == ANY or is_reverse)
        may_be_external = (not is_ours and len(labels) > 1) or kind in ZONE_TYPES
        if may_be_external and b"".join(labels[-self._depth :]).lower() + b"\0" != self.domain:
            return None
        if is_reverse and kind not in (PTR, ANY):
            # The address may belong to an external zone, whose servers may have such records.
            return None
        flags = (_NXDOMAIN if node is None else _OK)[query[2]]
        if node and kind == ANY:
            body = b"".join(records.shuffled() for records in node)
            count = sum(len(records) for records in node)
            if question_end + len(body) + len(extra) > size_limit:
                return _truncated(query, question_end, body, extra, size_limit)
            counts = count.to_bytes(2) + b"\0\0"
        else:
            body, counts = self._negative_soa, b"\0\0\0\1"
        more = b"\0\1" if extra else b"\0\0"
        return b"".join((query[:2], flags, counts, more, query[HEADER_SIZE:question_end], body, extra))

    def _add_reverse(self, key: str, hosts: Sequence[HostRow], aliases: frozenset[bytes]) -> None:
        named: dict[bytes, Entry] = {}
        for host, address, ttl_s, rank in hosts:
            # Most names are in lower case. Then the same string object is used twice, to save memory.
            named.setdefault(address, (2 * rank + (address in aliases), key, key if host == key else host, ttl_s))
        self._addresses[key] = tuple(named)
        for address, entry in named.items():
            self._set_reverse(address, self._reverse.add(address, entry))

    def _add(self, name: bytes, node: Node) -> None:
        self._names[name] = self._apex + node if name == self.domain else node
        for ancestor in self._ancestors(name):
            self._descendants[ancestor] = self._descendants.get(ancestor, 0) + 1
            self._names.setdefault(ancestor, ())

    def _remove(self, name: bytes) -> None:
        node = self._names.get(name)
        if not node or node is self._apex:
            return
        self.records -= sum(len(records) for records in node if records.kind != SOA)
        if name == self.domain:
            self._names[name] = self._apex
        elif name in self._descendants:
            self._names[name] = ()
        else:
            del self._names[name]
        for ancestor in self._ancestors(name):
            self._descendants[ancestor] -= 1
            if not self._descendants[ancestor]:
                del self._descendants[ancestor]
                if not self._names[ancestor]:
                    del self._names[ancestor]

    def _ancestors(self, name: bytes) -> list[bytes]:
        """Return the names between `name` and the domain."""
        labels = labels_of(name) or []
        return [b"".join(labels[count:]) + b"\0" for count in range(1, len(labels) - self._depth)]

    def _set_reverse(self, address: bytes, entry: Entry | None) -> None:
        """Set the PTR record of an address; None removes it."""
        name = reverse_name(address)
        if entry is None:
            del self._names[name]
            return
        _, _, host, ttl_s = entry
        self._names[name] = (Records(PTR, ((0, record(PTR, ttl_s, name_bytes(host))),)),)


def _unique(rows: list[tuple[int, bytes]]) -> list[tuple[int, bytes]]:
    """Remove duplicate records, which arise from names that differ only in case. The lowest rank is kept."""
    best: dict[bytes, tuple[int, bytes]] = {}
    for rank, data in rows:
        # Everything except the TTL.
        identity = data[:6] + data[10:]
        best[identity] = min((rank, data), best.get(identity, (rank, data)))
    return list(best.values())


def _edns_size(query: bytes, at: int) -> int:
    """Return the UDP size in the query's OPT record; -1 if anything other than such a record follows the question."""
    rest = query[at:]
    is_opt = query[10:12] == b"\0\1" and len(rest) >= OPT_HEAD_SIZE and rest[:3] == OPT[:3] and rest[6] == 0
    if not is_opt or int.from_bytes(rest[9:11]) != len(rest) - OPT_HEAD_SIZE:
        return -1
    return int.from_bytes(rest[3:5])


def _truncated(query: bytes, question_end: int, body: bytes, extra: bytes, size_limit: int) -> bytes:
    """Return as many records as fit, with the TC bit set, so that the client retries over TCP."""
    count, size = records_that_fit(body, size_limit - question_end - len(extra))
    flags = bytearray(_OK[query[2]])
    flags[0] |= TRUNCATED
    counts = count.to_bytes(2) + (b"\0\0\0\1" if extra else b"\0\0\0\0")
    return b"".join((query[:2], flags, counts, query[HEADER_SIZE:question_end], body[:size], extra))


class _ManyNames:
    __slots__ = ("by_key", "heap")

    def __init__(self, entry: Entry) -> None:
        self.by_key = {entry[1]: entry}
        self.heap = [entry]


class Reverse:
    """The names of all addresses, for reverse lookups. The PTR record is the first name by rank, then alphabetically.

    Most addresses have a single name, which is stored directly. Others have a heap with lazy deletion, so ten thousand
    names of one address cost no more than ten thousand addresses with one name each.
    """

    def __init__(self) -> None:
        self._names: dict[bytes, Entry | _ManyNames] = {}

    def add(self, address: bytes, entry: Entry) -> Entry:
        """Add a name to an address; return the entry that is now its PTR record."""
        names = self._names.get(address)
        if names is None:
            self._names[address] = entry
            return entry
        if isinstance(names, tuple):
            names = self._names[address] = _ManyNames(names)
        names.by_key[entry[1]] = entry
        heapq.heappush(names.heap, entry)
        if len(names.heap) > 2 * len(names.by_key) + SLACK:
            names.heap = sorted(names.by_key.values())
        return _first(names)

    def remove(self, address: bytes, key: str) -> Entry | None:
        """Remove a name from an address; return the entry that is now its PTR record, or None if it has no names."""
        names = self._names[address]
        if isinstance(names, tuple) or len(names.by_key) == 1:
            del self._names[address]
            return None
        del names.by_key[key]
        return _first(names)


def _first(names: _ManyNames) -> Entry:
    heap = names.heap
    while names.by_key.get(heap[0][1]) is not heap[0]:
        heapq.heappop(heap)
    return heap[0]

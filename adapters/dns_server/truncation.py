"""Truncates upstream responses to the UDP size that the client accepts.

As many complete records as possible are kept, because some resolvers (musl before 1.2.4) use a truncated response and
never retry over TCP. Optional records are dropped first, which does not set the TC bit. Records are copied, never
re-encoded, so unknown types and name compression stay intact.

Source: RFC 1035 §4.1.1, RFC 2181 §9, RFC 6891 §7.
"""

from collections.abc import Iterator
from itertools import pairwise

from adapters.dns_server.wire import HEADER_SIZE, TRUNCATED, UDP_SIZE_MAX, UDP_SIZE_MIN, question_of

_POINTER = 0xC0
_HEAD_SIZE = 10
"""The bytes between a record's owner and its data: TYPE, CLASS, TTL and RDLENGTH."""
_OPT = b"\0\0\x29"
"""Owner and type of the OPT pseudo-record."""
_FLAGS_AT = 7
_DO = 0x80
"""The DNSSEC OK bit in the OPT record. If it is set, the authority records are needed for validation."""


def udp_size(query: bytes) -> int:
    """Return the maximum size of the response to a UDP query."""
    if query[10:12] == b"\0\0":
        return UDP_SIZE_MIN
    at = query.find(_OPT, HEADER_SIZE + len(question_of(query)))
    size = int.from_bytes(query[at + 3 : at + 5]) if at > 0 else 0
    return max(UDP_SIZE_MIN, min(size, UDP_SIZE_MAX))


def truncate(message: bytes, size_max: int) -> bytes:
    """Truncate a response to at most `size_max` bytes. Malformed parts are removed."""
    if len(message) <= size_max:
        return message
    question = question_of(message)
    answers, authorities, additionals = (int.from_bytes(message[at : at + 2]) for at in (6, 8, 10))
    ends = [HEADER_SIZE + len(question)]
    if question:
        ends += _ends(message, ends[0], answers + authorities + additionals)
    opt = _opt(message, ends[answers + authorities :])
    count = sum(end + len(opt) <= size_max for end in ends[1:])
    is_truncated = False
    if count >= answers + authorities:
        kept = answers, authorities
    elif count >= answers > 0:
        kept = answers, 0
        is_truncated = bool(opt) and bool(opt[_FLAGS_AT] & _DO)
    else:
        kept = min(count, answers), 0
        is_truncated = True
    counts = (int(bool(question)), *kept, int(bool(opt)))
    header = message[:2] + bytes((message[2] | TRUNCATED * is_truncated, message[3]))
    return header + b"".join(number.to_bytes(2) for number in counts) + message[HEADER_SIZE : ends[sum(kept)]] + opt


def _opt(message: bytes, ends: list[int]) -> bytes:
    """Return the OPT record of a message; `ends` are the offsets between its additional records."""
    for at, end in pairwise(ends):
        if message.startswith(_OPT, at):
            return message[at:end]
    return b""


def _ends(message: bytes, at: int, count: int) -> Iterator[int]:
    """Yield the offset at which each record ends, until the first malformed one."""
    for _ in range(count):
        while at < len(message) and 0 < message[at] < _POINTER:
            at += 1 + message[at]
        at += 2 if message[at : at + 1] >= b"\xc0" else 1
        at += _HEAD_SIZE + int.from_bytes(message[at + 8 : at + 10])
        if at > len(message):
            return
        yield at

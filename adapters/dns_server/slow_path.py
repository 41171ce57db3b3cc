"""Handles the DNS queries that the fast path (`answers.py`) did not answer, by parsing them fully with dnslib.

The event loop (`worker.py`) calls `reply_to`, which distinguishes three cases:

- A malformed or unsupported query gets an error response.
- A query for the weave domain with unusual flags or extra records is stripped of them, and retried on the fast path.
- A query for an external name is left to the caller, which forwards it to an upstream server.
"""

from dnslib import CLASS, QTYPE, DNSRecord

from adapters.dns_server.answers import Table
from adapters.dns_server.wire import (
    FORMERR,
    HEADER_SIZE,
    IN,
    NOERROR,
    NOTIMP,
    NXDOMAIN,
    OPT_BAD_VERSION,
    REFUSED,
    failure,
    question_of,
)

OTHERS_MAX = 4
"""The maximum number of records in a query, usually one. dnslib needs about 20 µs for each."""
_RESPONSE = 0x80
_OPCODE = 0x78
_CLASSES = (CLASS.IN, CLASS.reverse["*"])


class BadQuery(Exception):
    """The message is not a well-formed query."""


def reply_to(query: bytes, table: Table, *, is_tcp: bool) -> bytes | None:
    """Return the response to a query that `table` did not answer: empty to drop it, None to forward it."""
    if len(query) < HEADER_SIZE or query[2] & _RESPONSE:
        # Responding to a response could start an endless loop.
        return b""
    if query[2] & _OPCODE:
        return failure(query, NOTIMP)
    if query[4:6] not in (b"\0\0", b"\0\1"):
        # Weave Net responds to multiple questions in the same way.
        return failure(query, NXDOMAIN)
    try:
        message = _parse(query)
    except BadQuery:
        return failure(query, FORMERR)
    if message.q.qclass not in _CLASSES:
        return failure(query, REFUSED)
    # The table may be able to answer the question alone, without the unusual flags and records.
    plain = query[:2] + bytes((message.header.rd, 0)) + b"\0\1\0\0\0\0\0\0" + question_of(query)[:-2] + IN
    response = table.answer(plain, is_tcp=is_tcp)
    if response is not None and any(record.rtype == QTYPE.OPT and record.edns_ver for record in message.ar):
        return failure(query, NOERROR, OPT_BAD_VERSION)
    return response


def _parse(query: bytes) -> DNSRecord:
    """Parse a query with exactly one question. Raises: BadQuery."""
    record_count = sum(int.from_bytes(query[at : at + 2]) for at in (6, 8, 10))
    if record_count > OTHERS_MAX or not question_of(query):
        raise BadQuery
    try:
        return DNSRecord.parse(query)
    except Exception as error:  # dnslib raises many kinds of exceptions on malformed input
        raise BadQuery from error

"""The slow path for queries that `Table.answer` did not answer: malformed, unusual and foreign ones.

The worker calls `reply_to`. It refuses malformed queries, answers unusual ones for names of the weave domain, and
returns None for foreign names, which go to upstream servers. Queries are checked with dnslib. Its parser raises many
kinds of exceptions for malformed messages; here they all become `BadQuery`.
"""

from __future__ import annotations

from dnslib import DNSRecord

from adapters.dns_server.answers import Table
from adapters.dns_server.wire import (
    FORMERR,
    HEADER_SIZE,
    IN,
    NOERROR,
    NOTIMP,
    NXDOMAIN,
    OPT,
    OPT_BAD_VERSION,
    OPT_HEAD_SIZE,
    REFUSED,
    failure,
    question_of,
)

OTHERS_MAX = 4
"""Records that a query may have besides its question. Usually it has one. dnslib needs some 20 µs for each."""
_RESPONSE = 0x80
_OPCODE = 0x78
_VERSION_AT = 6
"""Offset of the EDNS version in an OPT record."""
_ANY_CLASS = b"\0\xff"


class BadQuery(Exception):
    """The message is not a well-formed query."""


def reply_to(query: bytes, table: Table, *, is_tcp: bool) -> bytes | None:
    """Return the answer to a query that `table` did not answer: empty for no answer, None to ask upstream servers."""
    if len(query) < HEADER_SIZE or query[2] & _RESPONSE:
        # This is no query but an answer. Answering it could start an endless exchange.
        return b""
    if query[2] & _OPCODE:
        return failure(query, NOTIMP)
    if query[4:6] not in (b"\0\0", b"\0\1"):
        # Weave Net answers in the same way.
        return failure(query, NXDOMAIN)
    try:
        _check(query)
    except BadQuery:
        return failure(query, FORMERR)
    question = question_of(query)
    if question[-2:] not in (IN, _ANY_CLASS):
        return failure(query, REFUSED)
    # The table may answer the question alone, without unusual flags and records.
    plain = query[:2] + bytes((query[2] & 1, 0)) + b"\0\1\0\0\0\0\0\0" + question[:-2] + IN
    answer = table.answer(plain, is_tcp=is_tcp)
    opt = query[HEADER_SIZE + len(question) :][:OPT_HEAD_SIZE]
    if answer is not None and opt[:3] == OPT[:3] and opt[_VERSION_AT:] >= b"\1":
        return failure(query, NOERROR, OPT_BAD_VERSION)
    return answer


def _check(query: bytes) -> None:
    """Check that a message is a well-formed query. Raises: BadQuery."""
    others = sum(int.from_bytes(query[at : at + 2]) for at in (6, 8, 10))
    if others > OTHERS_MAX or not question_of(query):
        raise BadQuery
    try:
        DNSRecord.parse(query)
    except Exception as error:  # the parser may raise anything on malformed bytes
        raise BadQuery from error

"""DNS wire format helpers for the fast path and the forwarder, which work on bytes without parsing whole messages.

The owner of each record created here is a compression pointer to the name in the question, so the same bytes are valid
for any letter case of that name. Messages that need full parsing go to dnslib (`slow_path.py`).

Source: RFC 1035 §3, §4; RFC 2782 for SRV; RFC 6891 for OPT.
"""

import ipaddress
import struct
from functools import lru_cache

from core.dns.queriers import joined_labels

IN = b"\0\1"
A, PTR, SOA, TXT, AAAA, SRV, ANY = (struct.pack("!HH", kind, 1) for kind in (1, 12, 6, 16, 28, 33, 255))
"""Record types, each with class IN, as they follow the name in a question and in a record."""
HOST_TYPES = frozenset((A, AAAA, struct.pack("!HH", 15, 1)))
"""A, AAAA and MX: the types that a container's name hides in an external zone, as in Docker's embedded server."""
ZONE_TYPES = frozenset(struct.pack("!HH", kind, 1) for kind in (2, 6, 43, 46, 47, 48, 50, 51, 59, 60, 62, 63, 257))
"""Zone-level record types: NS, SOA, CAA and those of DNSSEC."""
OWNER = b"\xc0\x0c"
"""A pointer to the name in the first question."""
HEADER_SIZE = 12
RECORD_HEAD_SIZE = 12
"""The bytes before a record's data, if the owner is a pointer: NAME, TYPE, CLASS, TTL and RDLENGTH."""
UDP_SIZE_MIN = 512
"""Every resolver accepts UDP messages of this size."""
UDP_SIZE_MAX = 4_096
"""The largest UDP message that is sent and accepted. Larger ones would be fragmented, and fragments are often lost."""
TCP_SIZE_MAX = 65_535
OPT = struct.pack("!BHHIH", 0, 41, UDP_SIZE_MAX, 0, 0)
"""The OPT pseudo-record of our responses: EDNS version 0, no options."""
OPT_HEAD_SIZE = 11
OPT_BAD_VERSION = struct.pack("!BHHIH", 0, 41, UDP_SIZE_MAX, 1 << 24, 0)
"""The same with the extended RCODE BADVERS, for clients that use an unknown EDNS version."""
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED = range(6)
RCODE_MASK = 0x0F
"""In the fourth byte of a header."""
TRUNCATED = 0x02
"""The TC bit, in the third byte of a header."""
LABEL_SIZE_MAX = 63
NAMES_CACHED = 512
"""Containers query the same few names over and over, and converting one takes as long as resolving it."""
SOA_TIMES_S = (3_600, 600, 86_400)
"""Refresh, retry and expire times of the SOA record. They are for secondary servers, of which there are none."""


@lru_cache(NAMES_CACHED)
def name_bytes(name: str) -> bytes:
    """Encode an absolute name without compression, preserving its case."""
    labels = name.rstrip(".").split(".") if name != "." else []
    return "".join([chr(len(label)) + label for label in labels]).encode("ascii") + b"\0"


@lru_cache(NAMES_CACHED)
def name_text(name: bytes) -> str:
    """Decode a well-formed name in lower case for `core.dns.resolution`."""
    return joined_labels([label[1:].decode("utf-8", "replace") for label in labels_of(name) or ()])


def reverse_name(address: bytes) -> bytes:
    """Return the encoded name for the reverse lookup of an address (16 bytes, IPv4 as mapped), in lower case."""
    return name_bytes(ipaddress.ip_address(plain_address(address)).reverse_pointer)


def plain_address(address: bytes) -> bytes:
    """Convert an address of 16 bytes to the form in records: 4 bytes for IPv4, 16 for IPv6."""
    return address[12:] if address.startswith(b"\0" * 10 + b"\xff\xff") else address


def mapped_address(address: bytes) -> bytes:
    """Convert an address in the form of records to 16 bytes."""
    return address if len(address) == 16 else b"\0" * 10 + b"\xff\xff" + address


def record(kind: bytes, ttl_s: int, data: bytes, owner: bytes = OWNER) -> bytes:
    """Encode a record; `kind` contains type and class."""
    return owner + kind + struct.pack("!IH", ttl_s, len(data)) + data


def service_data(priority: int, weight: int, port: int, target: str) -> bytes:
    """Encode the data of an SRV record."""
    return struct.pack("!HHH", priority, weight, port) + name_bytes(target)


def text_data(text: str) -> bytes:
    """Encode the data of a TXT record; the text is cut to 255 bytes of UTF-8."""
    data = text.encode("utf-8", "replace")[:255]
    return bytes((len(data),)) + data


def authority(domain: str, ttl_s: int, serial: int) -> bytes:
    """Encode the data of a domain's SOA record; `ttl_s` is the negative caching TTL."""
    names = name_bytes(f"ns.{domain}") + name_bytes(f"hostmaster.{domain}")
    return names + struct.pack("!IIIII", serial & 0xFFFFFFFF, *SOA_TIMES_S, ttl_s)


def labels_of(name: bytes) -> list[bytes] | None:
    """Split an encoded name into its labels, each with its length byte; None if the name is malformed."""
    labels, at, end = [], 0, len(name) - 1
    while at < end:
        size = name[at]
        if not 0 < size <= LABEL_SIZE_MAX or at + 1 + size > end:
            return None
        labels.append(name[at : at + 1 + size])
        at += 1 + size
    return labels


def records_that_fit(body: bytes, size_limit: int) -> tuple[int, int]:
    """Return the count and size of the records in `body` that fit into `size_limit`. Owners must be pointers."""
    count = at = 0
    while at < len(body):
        size = RECORD_HEAD_SIZE + int.from_bytes(body[at + 10 : at + 12])
        if at + size > size_limit:
            break
        at += size
        count += 1
    return count, at


def failure(query: bytes, code: int, opt: bytes = b"") -> bytes:
    """Return a response without records, with a response code. `query` must have a complete header.

    It repeats the question if the query has exactly one that is well-formed. `opt` is its OPT record. By default it has
    one if the query does, because clients otherwise conclude that the server does not support EDNS (RFC 6891 §7).
    """
    question = question_of(query)
    if query[10:12] != b"\0\0" and query.startswith(OPT[:3], HEADER_SIZE + len(question)):
        opt = opt or OPT
    flags = bytes((0x80 | query[2] & 0x79, 0x80 | code))
    counts = struct.pack("!4H", bool(question), 0, 0, bool(opt))
    return query[:2] + flags + counts + question + opt


def question_of(message: bytes) -> bytes:
    """Return the question of a message: name, type and class. Empty unless there is exactly one, well-formed."""
    if message[4:6] != b"\0\1":
        return b""
    end = message.find(0, HEADER_SIZE)
    name = message[HEADER_SIZE : end + 1]
    if end < 0 or len(name) > 255 or labels_of(name) is None or len(message) < end + 5:
        return b""
    return message[HEADER_SIZE : end + 5]

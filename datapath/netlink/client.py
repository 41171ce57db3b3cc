"""A minimal netlink socket client: requests, dumps, and multicast subscriptions, in the calling thread's namespace.

It carries the messages that we encode ourselves (link and tc filter dumps, notifications, XFRM), and those that
`datapath.netlink.iproute` encodes with pyroute2. It needs only the standard library, so the sleeve worker can use it.
Errors include the kernel's extended ACK message, if there is one.

The kernel sends a dump in several parts, and sets NLM_F_DUMP_INTR if the objects changed in between. Such a dump may
miss an object that existed all along, which is common on hosts where containers start and stop. `dump` therefore
retries, and if every attempt is interrupted, returns the entries of all attempts.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
from collections.abc import Iterator
from dataclasses import dataclass

HEADER = struct.Struct("=IHHII")
"""`struct nlmsghdr`: length, type, flags, sequence number, port."""
HEADER_SIZE = HEADER.size
ATTRIBUTE = struct.Struct("=HH")
"""`struct nlattr`: length, type."""
RECEIVE_SIZE = 65_536
"""Buffer size in bytes; larger than any datagram of the kernel."""
ERROR, DONE = 2, 3
REQUEST, ACK, DUMP, INTERRUPTED = 0x1, 0x4, 0x300, 0x10
"""Flags of messages."""
REPLACE, EXCLUSIVE, CREATE = 0x100, 0x200, 0x400
"""Flags for `do`: the object may exist, it must not exist, it need not exist."""
SOL_NETLINK = 270
SHORT_ERRORS, ERROR_TEXTS, STRICT_CHECK = 10, 11, 12
"""Options of a socket: errors do not repeat the request, they say in words what is wrong, and the kernel applies the
filters in a request for a list."""
ERROR_TEXT = 1
"""Attribute of an error."""
SO_RCVBUFFORCE = 33
BACKLOG_SIZE_MAX = 4 * 1024 * 1024
"""Limit on the notifications that wait, in bytes; enough for some thousand interfaces that change at once."""
DUMPS_MAX = 5
"""Attempts to read one list. Each takes some 0.1 ms, and fails only if the list changes within that time."""
TIMEOUT_S = 5
"""Time limit for an answer. The kernel answers each request before it accepts the next one, but may have to wait for a
lock while other programs configure a lot."""


@dataclass(frozen=True, slots=True)
class Dump:
    """A list that was read from the kernel."""

    bodies: tuple[bytes, ...]
    """The bodies of its messages, the newest last."""
    is_consistent: bool
    """Whether the list stayed the same while it was read. Otherwise `bodies` has the results of several attempts, which
    may include deleted entries."""


def dump(family: int, kind: int, body: bytes) -> Dump:
    """Read a list from the kernel, in the network namespace of the calling thread. Raises: OSError."""
    seen: list[bytes] = []
    for _ in range(DUMPS_MAX):
        bodies, is_consistent = _dump_once(family, kind, body)
        if is_consistent:
            return Dump(tuple(bodies), is_consistent=True)
        seen += bodies
    return Dump(tuple(seen), is_consistent=False)


def get(family: int, kind: int, body: bytes) -> bytes:
    """Send a request and return the body of its answer. Raises: OSError with the kernel's error."""
    for _, _, answer in _answers(family, kind, REQUEST, body):
        return answer
    raise OSError(errno.EIO, "the kernel gave no answer")


def do(family: int, kind: int, flags: int, body: bytes) -> None:
    """Send a request for a change and wait until it is done. Raises: OSError with the kernel's error."""
    for _ in _answers(family, kind, REQUEST | ACK | flags, body):
        pass


def do_batch(family: int, batch: bytes) -> None:
    """Send messages of which one asks for an acknowledgement, and wait for that. Raises: OSError."""
    for _ in _exchange(family, batch):
        pass


def message(kind: int, flags: int, body: bytes) -> bytes:
    """Return a message with its header."""
    return HEADER.pack(HEADER_SIZE + len(body), kind, flags, 1, 0) + body


def _dump_once(family: int, kind: int, body: bytes) -> tuple[list[bytes], bool]:
    """Return the bodies of a list, and whether it stayed the same meanwhile. Raises: OSError."""
    bodies, is_consistent = [], True
    for number, flags, answer in _answers(family, kind, REQUEST | DUMP, body):
        is_consistent = is_consistent and not flags & INTERRUPTED
        if number != DONE:
            bodies.append(answer)
    return bodies, is_consistent


def _answers(family: int, kind: int, flags: int, body: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Send one message; yield the response as `_exchange` does. Raises: OSError."""
    return _exchange(family, message(kind, flags, body))


def _exchange(family: int, request: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Send a request; yield type, flags and body of each message of the answer, including the end. Raises: OSError."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, family) as source:
        # With a time limit of Python's own, each call would be preceded by another one that waits.
        source.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("@ll", TIMEOUT_S, 0))
        for option in (SHORT_ERRORS, ERROR_TEXTS, STRICT_CHECK):
            source.setsockopt(SOL_NETLINK, option, 1)
        source.send(request)
        while True:
            try:
                data = source.recv(RECEIVE_SIZE)
            except BlockingIOError as error:
                raise BlockingIOError(errno.EAGAIN, f"the kernel did not answer within {TIMEOUT_S} s") from error
            at = 0
            while at + HEADER_SIZE <= len(data):
                length, number, said, _, _ = HEADER.unpack_from(data, at)
                answer = data[at + HEADER_SIZE : at + length]
                if number in (ERROR, DONE):
                    _raise_error(number, answer)
                    yield number, said, b""
                    return
                yield number, said, answer
                at += max(HEADER_SIZE, (length + 3) & ~3)


def _raise_error(kind: int, answer: bytes) -> None:
    """Raise the error in the last message of an answer, if there is one. Raises: OSError."""
    number = -struct.unpack_from("=i", answer)[0] if len(answer) >= 4 else 0
    if number > 0:
        # In an ERROR, the header of the request comes before the attributes.
        said = text_of(answer[4 + HEADER_SIZE if kind == ERROR else 4 :], ERROR_TEXT)
        raise OSError(number, said or os.strerror(number))


def subscribe(family: int, groups: int) -> socket.socket:
    """Return a non-blocking netlink socket that receives notifications of changes. Raises: OSError."""
    made = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC, family)
    with contextlib.suppress(OSError):
        # This may not be permitted. If notifications are lost then, the reader notices it and reads everything again.
        made.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BACKLOG_SIZE_MAX)
    try:
        made.bind((0, groups))
    except OSError:
        made.close()
        raise
    return made


def messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield type and body of each message in a datagram of netlink."""
    at, end = 0, len(data) - HEADER_SIZE
    while at <= end:
        length, kind, _, _, _ = HEADER.unpack_from(data, at)
        if length < HEADER_SIZE:
            break
        yield kind, data[at + HEADER_SIZE : at + length]
        at += (length + 3) & ~3


def attribute(kind: int, value: bytes) -> bytes:
    """Return an attribute for a message."""
    return ATTRIBUTE.pack(ATTRIBUTE.size + len(value), kind) + value + bytes(-len(value) % 4)


def attributes(data: bytes, until: int = -1) -> dict[int, bytes]:
    """Return the attributes of a message or of another attribute, by type; with `until` only those up to that type."""
    found: dict[int, bytes] = {}
    # An interface has some fifty attributes, so this loop counts.
    at, end, unpack = 0, len(data) - ATTRIBUTE.size, ATTRIBUTE.unpack_from
    while at <= end:
        length, kind = unpack(data, at)
        if length < 4:
            break
        kind &= 0x3FFF
        found[kind] = data[at + 4 : at + length]
        if kind == until:
            break
        at += (length + 3) & ~3
    return found


def text_of(data: bytes, wanted: int) -> str:
    """Return the text of an attribute; empty when there is none."""
    return value_of(data, wanted).rstrip(b"\0").decode(errors="replace")


def value_of(data: bytes, wanted: int) -> bytes:
    """Return the value of an attribute; empty when there is none."""
    return attributes(data, wanted).get(wanted, b"")

"""A minimal netlink socket client: requests, dumps, and multicast subscriptions, in the calling thread's namespace.

It carries the messages that we encode ourselves (all dumps, notifications, conntrack, XFRM), and those that
`datapath.netlink.iproute` encodes with pyroute2. It needs only the standard library, so the sleeve worker can use it.
Errors include the kernel's extended ACK message, if there is one.

The kernel sends a dump in several parts, and sets NLM_F_DUMP_INTR if the objects changed in between. Such a dump may
miss an object that existed all along, which is common on hosts where containers start and stop. `dump` therefore
retries, and if every attempt is interrupted, returns the entries of all attempts.
"""

import contextlib
import errno
import itertools
import os
import socket
import struct
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

HEADER = struct.Struct("=IHHII")
"""`struct nlmsghdr`: length, type, flags, sequence number, port."""
HEADER_SIZE = HEADER.size
ATTRIBUTE = struct.Struct("=HH")
"""`struct nlattr`: length, type."""
RECEIVE_SIZE = 65_536
"""Buffer size in bytes; larger than any datagram of the kernel."""
NESTED = 0x8000
"""`NLA_F_NESTED`: the flag in the type of an attribute that consists of attributes."""
ERROR, DONE = 2, 3
REQUEST, ACK, DUMP, INTERRUPTED = 0x1, 0x4, 0x300, 0x10
"""`NLM_F_*` flags."""
EXCLUSIVE, CREATE = 0x200, 0x400
"""Flags for `do`: fail if the object exists, create it if it does not."""
SOL_NETLINK = 270
NETLINK_CAP_ACK, NETLINK_EXT_ACK, NETLINK_GET_STRICT_CHK = 10, 11, 12
"""Socket options: errors omit the request, errors include a message, and the kernel applies dump filters."""
ERROR_TEXT = 1
"""`NLMSGERR_ATTR_MSG`."""
SO_RCVBUFFORCE = 33
BACKLOG_SIZE_MAX = 4 * 1024 * 1024
"""Receive buffer size for notifications; enough for a few thousand interfaces that change at once."""
DUMPS_MAX = 5
"""Maximum attempts for one dump."""
BATCH_MAX = 64
"""Maximum requests in one datagram. If all of them fail, the errors still fit into the default receive buffer."""
READS_MAX = 64
"""Maximum datagrams of notifications that are read from a socket in one call."""
TIMEOUT_S = 5
"""Timeout for a response. The kernel handles requests synchronously, but may have to wait for the RTNL lock."""


@dataclass(frozen=True, slots=True)
class Dump:
    """The result of a dump."""

    bodies: tuple[bytes, ...]
    """The message payloads, oldest first."""
    is_consistent: bool
    """False if every attempt was interrupted. `bodies` then combines all attempts, and may include deleted objects."""


def dump(family: int, kind: int, body: bytes, keep: Callable[[bytes], bool] | None = None) -> Dump:
    """Dump objects, retrying if the dump is interrupted. Only payloads that pass `keep` are stored. Raises: OSError."""
    seen: list[bytes] = []
    for _ in range(DUMPS_MAX):
        bodies, is_consistent = _dump_once(family, kind, body, keep)
        if is_consistent:
            return Dump(tuple(bodies), is_consistent=True)
        seen += bodies
    return Dump(tuple(seen), is_consistent=False)


def stream(family: int, kind: int, body: bytes) -> Iterator[bytes]:
    """Yield the payloads of a dump as they arrive, without retrying if it is interrupted. Raises: OSError."""
    return (payload for number, _, payload in _answers(family, kind, REQUEST | DUMP, body) if number != DONE)


def get(family: int, kind: int, body: bytes) -> bytes:
    """Send a request and return the payload of its response. Raises: OSError."""
    for _, _, payload in _answers(family, kind, REQUEST, body):
        return payload
    raise OSError(errno.EIO, "empty netlink response")


def do(family: int, kind: int, flags: int, body: bytes) -> None:
    """Send a change request and wait for the acknowledgement. Raises: OSError."""
    for _ in _answers(family, kind, REQUEST | ACK | flags, body):
        pass


def do_batch(family: int, batch: bytes) -> None:
    """Send a batch in which one message has NLM_F_ACK, and wait for the acknowledgement. Raises: OSError."""
    for _ in _exchange(family, batch):
        pass


def delete_all(family: int, kind: int, bodies: Iterable[bytes]) -> None:
    """Send deletion requests in batches; objects that no longer exist are ignored. Raises: OSError."""
    requests = (message(kind, REQUEST, body) for body in bodies)
    with _open(family) as sock:
        while batch := b"".join(itertools.islice(requests, BATCH_MAX)):
            sock.send(batch)
            # The kernel has handled the batch when `send` returns. Without NLM_F_ACK, it responds only to failures.
            with contextlib.suppress(BlockingIOError):
                while True:
                    for number, payload in messages(sock.recv(RECEIVE_SIZE, socket.MSG_DONTWAIT)):
                        with contextlib.suppress(FileNotFoundError):
                            _raise_error(number, payload)


def message(kind: int, flags: int, body: bytes) -> bytes:
    """Return a message with its header."""
    return HEADER.pack(HEADER_SIZE + len(body), kind, flags, 1, 0) + body


def _dump_once(family: int, kind: int, body: bytes, keep: Callable[[bytes], bool] | None) -> tuple[list[bytes], bool]:
    """Return the payloads of one dump, and whether it was consistent. Raises: OSError."""
    bodies, is_consistent = [], True
    for number, flags, payload in _answers(family, kind, REQUEST | DUMP, body):
        is_consistent = is_consistent and not flags & INTERRUPTED
        if number != DONE and (keep is None or keep(payload)):
            bodies.append(payload)
    return bodies, is_consistent


def _answers(family: int, kind: int, flags: int, body: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Send one message; yield the response as `_exchange` does. Raises: OSError."""
    return _exchange(family, message(kind, flags, body))


def _exchange(family: int, request: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Send a request; yield type, flags and payload of each response, including the last. Raises: OSError."""
    with _open(family) as sock:
        sock.send(request)
        while True:
            try:
                data = sock.recv(RECEIVE_SIZE)
            except BlockingIOError as error:
                raise BlockingIOError(errno.EAGAIN, f"no netlink response within {TIMEOUT_S} s") from error
            if len(data) == RECEIVE_SIZE:
                raise OSError(errno.EMSGSIZE, f"a netlink response exceeds {RECEIVE_SIZE} bytes")
            at = 0
            while at + HEADER_SIZE <= len(data):
                length, number, flags, _, _ = HEADER.unpack_from(data, at)
                payload = data[at + HEADER_SIZE : at + length]
                if number in (ERROR, DONE):
                    _raise_error(number, payload)
                    yield number, flags, b""
                    return
                yield number, flags, payload
                at += max(HEADER_SIZE, (length + 3) & ~3)


@contextlib.contextmanager
def _open(family: int) -> Iterator[socket.socket]:
    """Yield a socket for requests. Raises: OSError."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, family) as sock:
        # With `settimeout`, Python would call poll() before every recv().
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("@ll", TIMEOUT_S, 0))
        for option in (NETLINK_CAP_ACK, NETLINK_EXT_ACK, NETLINK_GET_STRICT_CHK):
            sock.setsockopt(SOL_NETLINK, option, 1)
        yield sock


def _raise_error(kind: int, payload: bytes) -> None:
    """Raise the error in an NLMSG_ERROR or NLMSG_DONE message, if there is one. Raises: OSError."""
    number = -struct.unpack_from("=i", payload)[0] if len(payload) >= 4 else 0
    if number > 0:
        # In an ERROR, the header of the request comes before the attributes.
        text = text_of(payload[4 + HEADER_SIZE if kind == ERROR else 4 :], ERROR_TEXT)
        raise OSError(number, text or os.strerror(number))


def subscribe(family: int, groups: int) -> socket.socket:
    """Return a non-blocking netlink socket that receives notifications of changes. Raises: OSError."""
    sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC, family)
    with contextlib.suppress(OSError):
        # This needs CAP_NET_ADMIN. If a smaller buffer overflows, the reader notices and dumps everything again.
        sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BACKLOG_SIZE_MAX)
    try:
        sock.bind((0, groups))
    except OSError:
        sock.close()
        raise
    return sock


class Notifications:
    """A subscription for a periodic job, which can skip its work while the kernel reports no change."""

    def __init__(self, family: int, groups: int) -> None:
        self._family = family
        self._groups = groups
        self._socket: socket.socket | None = None

    def take(self) -> list[tuple[int, bytes]] | None:
        """Return type and body of the notifications since the last call; never blocks.

        None means that anything may have changed: this is the first call, or there were too many. Raises: OSError.
        """
        if self._socket is not None:
            received: list[tuple[int, bytes]] = []
            try:
                for _ in range(READS_MAX):
                    received += messages(self._socket.recv(RECEIVE_SIZE))
            except BlockingIOError:
                return received
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
        # A new socket discards the backlog without reading it.
        self.close()
        self._socket = subscribe(self._family, self._groups)
        return None

    def close(self) -> None:
        """Unsubscribe, until the next call of `take`."""
        sock, self._socket = self._socket, None
        if sock is not None:
            sock.close()


def messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield type and body of each message in a netlink datagram."""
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


def nested(kind: int, *parts: bytes) -> bytes:
    """Return an attribute that consists of other attributes."""
    return attribute(kind | NESTED, b"".join(parts))


def attributes(data: bytes, until: int = -1) -> dict[int, bytes]:
    """Return the attributes of a message or of another attribute, by type; with `until` only those up to that type."""
    by_type: dict[int, bytes] = {}
    # An interface has some fifty attributes, so this loop is performance-critical.
    at, end, unpack = 0, len(data) - ATTRIBUTE.size, ATTRIBUTE.unpack_from
    while at <= end:
        length, kind = unpack(data, at)
        if length < 4:
            break
        kind &= 0x3FFF
        by_type[kind] = data[at + 4 : at + length]
        if kind == until:
            break
        at += (length + 3) & ~3
    return by_type


def text_of(data: bytes, kind: int) -> str:
    """Return the text of an attribute; empty when there is none."""
    return value_of(data, kind).rstrip(b"\0").decode(errors="replace")


def value_of(data: bytes, kind: int) -> bytes:
    """Return the value of an attribute; empty when there is none."""
    return attributes(data, kind).get(kind, b"")

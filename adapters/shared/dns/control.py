"""The protocol between the agent and the DNS server: a stream of MessagePack arrays, `[type, …]`.

The agent sends these types of message:

    sockets             The names and file descriptors of all listening sockets.
    upstreams           The upstream servers.
    names               The records of one or more DNS names.
    begin, end          Enclose the `names` messages of a full sync. The new table takes effect at `end`.
    partial, complete   Enclose a period in which the records of other hosts may still be missing.
    confined            The addresses of the clients whose queries are never forwarded.
    relay               The key, sockets, servers and confinement of a relay (`relay.py`). No sockets remove it.
    client              The key and the container of a relay.
    relays              The keys of all relays, after the agent has sent them again, and the allocation range.

The DNS server sends these:

    status              Whether it is serving, and how many DNS names it has dropped at its record limit.
    forwarded           The number of forwarded queries since it started, by outcome.

Both ends run the same version, so an invalid message is a bug.
"""

import socket
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import msgpack

MESSAGE_SIZE_MAX = 64 * 1024 * 1024
"""Bytes. A name with the maximum number of answers takes some 600,000."""


class WithSockets(NamedTuple):
    """A short encoded message that hands sockets over to the receiver."""

    data: bytes
    sockets: Sequence[socket.socket]

    def send(self, connection: socket.socket) -> None:
        """Send the message, and close the sockets. The kernel takes all of it or nothing. Raises: OSError."""
        socket.send_fds(connection, [self.data], [sock.fileno() for sock in self.sockets])
        self.close()

    def close(self) -> None:
        """Close this process's descriptors."""
        for sock in self.sockets:
            sock.close()


def send_sockets(connection: socket.socket, sockets: Mapping[str, socket.socket]) -> None:
    """Send the message `sockets`. It is short, so the kernel takes all of it or nothing. Raises: OSError."""
    socket.send_fds(connection, [packed(["sockets", list(sockets)])], [sock.fileno() for sock in sockets.values()])


def unpacker() -> msgpack.Unpacker:
    """Return a decoder that takes received bytes and yields messages."""
    return msgpack.Unpacker(max_buffer_size=MESSAGE_SIZE_MAX)


def packed(message: list[Any]) -> bytes:
    """Encode a message."""
    # Any: msgpack accepts values of many types.
    data: bytes = msgpack.packb(message, unicode_errors="surrogatepass")
    return data

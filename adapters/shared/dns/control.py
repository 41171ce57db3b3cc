"""The protocol between the agent and the DNS server: a stream of MessagePack arrays, `[type, …]`.

The agent sends these types of message:

    sockets             The names and file descriptors of all listening sockets.
    upstreams           The upstream servers.
    names               The records of one or more DNS names.
    begin, end          Enclose the `names` messages of a full sync. The new table takes effect at `end`.
    partial, complete   Enclose a period in which the records of other hosts may still be missing.

The DNS server sends only `status`: whether it is serving, and how many DNS names it has dropped at its record limit.
Both ends run the same version, so an invalid message is a bug.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping
from typing import Any

import msgpack

MESSAGE_SIZE_MAX = 64 * 1024 * 1024
"""Bytes. A name with the maximum number of answers takes some 600,000."""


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

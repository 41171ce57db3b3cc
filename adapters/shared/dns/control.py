"""The messages between agent and name server: a stream of MessagePack arrays, `[type, …]`.

The agent sends `sockets` with the names of all sockets, whose descriptors come along, and `upstreams`. It sends `names`
with the rows of some names. To replace all names, it sends `begin`, then all `names`, then `end`, at which they take
effect. Between `partial` and `complete`, records of other hosts may be missing.

The name server sends `status`: whether it answers queries, and how many names it has no room for.

Both ends belong to the same version, so an invalid message is a bug.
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
    socket.send_fds(connection, [packed(["sockets", list(sockets)])], [one.fileno() for one in sockets.values()])


def unpacker() -> msgpack.Unpacker:
    """Return a decoder that takes received bytes and yields messages."""
    return msgpack.Unpacker(max_buffer_size=MESSAGE_SIZE_MAX)


def packed(message: list[Any]) -> bytes:
    """Encode a message."""
    # Any: msgpack accepts values of many types.
    data: bytes = msgpack.packb(message, unicode_errors="surrogatepass")
    return data

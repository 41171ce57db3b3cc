"""The protocol between the agent and the DNS server: a stream of MessagePack arrays, `[type, …]`.

The agent sends `sockets` with all socket names and their descriptors, `upstreams` with the upstream servers, and
`names` with the records of some names. For a full sync, it sends `begin`, all `names`, and `end`, at which the new
table takes effect. Between `partial` and `complete`, records of other hosts may be missing.

The DNS server sends `status`: whether it is serving, and how many names it has dropped at its record limit. Both ends
run the same version, so an invalid message is a bug.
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

"""Opens a TCP connection to a host name or address, over IPv4 or IPv6, whichever connects first.

This follows RFC 8305 ("Happy Eyeballs"), except that IPv4 is tried first and gets a longer head start. IPv4 is
preferred because its header is smaller, and because weavenet 0.1.0 sends VXLAN only over IPv4.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from typing import Any

HEAD_START_S = 1.5
"""IPv6 is tried as well if IPv4 has not connected in this time. By then TCP has sent its SYN twice, and the shortest
interval between two dials (`REDIAL_MS`) has not passed yet."""
CONTROL_MSS = 1_220
"""Largest TCP segment of a control connection, in both directions. It fits the minimum MTU of IPv6, so a path MTU black
hole does not stall the connection. Many firewalls drop SYNs that announce less."""


async def call(host: str, port: int) -> socket.socket:
    """Return a connection to the first address of `host` that accepts it. Raises: OSError."""
    results = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    ipv4 = [address for family, *_, address in results if family == socket.AF_INET]
    ipv6 = [address for family, *_, address in results if family == socket.AF_INET6]
    if not ipv6:
        return await _connect(socket.AF_INET, ipv4)
    if not ipv4:
        return await _connect(socket.AF_INET6, ipv6)
    first = asyncio.create_task(_connect(socket.AF_INET, ipv4))
    second = asyncio.create_task(_connect(socket.AF_INET6, ipv6, after=first))
    connection: socket.socket | None = None
    try:
        for attempt in asyncio.as_completed((first, second)):
            with contextlib.suppress(OSError):
                connection = await attempt
                return connection
        raise OSError(f"{_reason(first)} over IPv4, {_reason(second)} over IPv6")
    finally:
        for task in (first, second):
            # A task that cannot be cancelled is done: both may have connected at the same moment. Then one is closed.
            if not task.cancel() and not task.exception() and task.result() is not connection:
                task.result().close()


async def _connect(
    family: socket.AddressFamily, addresses: list[Any], after: asyncio.Task[socket.socket] | None = None
) -> socket.socket:
    """Return a connection to the first of `addresses` that accepts it.

    With `after`, begin when that attempt has failed, or after `HEAD_START_S`. Raises: OSError of the last address.
    """
    if after is not None:
        await asyncio.wait((after,), timeout=HEAD_START_S)
    *others, last = addresses
    for address in others:
        with contextlib.suppress(OSError):
            return await _connect_to(family, address)
    return await _connect_to(family, last)


async def _connect_to(family: socket.AddressFamily, address: Any) -> socket.socket:
    connection = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, CONTROL_MSS)
        await asyncio.get_running_loop().sock_connect(connection, address)
    except BaseException:
        connection.close()
        raise
    return connection


def _reason(attempt: asyncio.Task[socket.socket]) -> str:
    error = attempt.exception()
    assert isinstance(error, OSError), "other exceptions have been raised already"
    return os.strerror(error.errno or errno.EIO).lower()

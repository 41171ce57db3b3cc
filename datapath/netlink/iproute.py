"""Runs pyroute2 requests synchronously in the calling thread's network namespace, and raises their errors as OSError.

`run` executes a call of pyroute2's IPRoute API, which is how the agent changes network configuration. Each call opens
its own socket, because a netlink socket belongs to the namespace in which it was created and keeps that namespace
alive. pyroute2's `netns` argument is never used, because it forks.

`get` and `execute` exchange pyroute2 message objects through `datapath.netlink.client`, for what IPRoute lacks.

Dumps and notifications never go through pyroute2: it takes 0.1 to 0.3 ms to decode a message, and other programs
control how many there are.

Importing pyroute2 takes about 0.3 s and 13 MB, so only the agent may import this module.
"""

import asyncio
import errno
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from socket import NETLINK_ROUTE
from typing import Any

from pyroute2.iproute import AsyncIPRoute
from pyroute2.netlink.exceptions import NetlinkDecodeError, NetlinkDumpInterrupted, NetlinkError

from datapath.netlink import client

type Message = Any
"""An instance of one of pyroute2's message classes, which have no type annotations."""
type Request = Callable[[Any], Awaitable[object]]
"""A function that calls one method of an `AsyncIPRoute`."""
WAITS_MAX = 10
"""The timeout is split into this many waits. A stall, such as a wait for the RTNL lock inside `send` or a stopped
process, then uses up only one of them, and the acknowledgement that has arrived meanwhile is still read."""


def run(request: Request) -> None:
    """Execute a request and wait for the kernel's acknowledgement. Takes 1 to 2 ms. Raises: OSError."""
    if _has_running_loop():
        # Event loops cannot be nested. A new thread inherits the network namespace of its creator.
        with ThreadPoolExecutor(1, "iproute") as helper:
            helper.submit(run, request).result()
        return
    loop = asyncio.new_event_loop()
    try:
        loop.run_until_complete(_execute(request))
    except NetlinkDumpInterrupted as error:
        raise OSError(errno.EAGAIN, "netlink dump was interrupted by a concurrent change") from error
    except NetlinkError as error:
        raise OSError(*error.args) from error
    except NetlinkDecodeError as error:
        raise OSError(errno.EPROTO, f"cannot decode netlink response: {error.exception}") from error
    except TimeoutError as error:
        raise OSError(errno.EAGAIN, f"no netlink response within {client.TIMEOUT_S} s") from error
    finally:
        loop.close()


async def _execute(request: Request) -> None:
    async with AsyncIPRoute(ext_ack=True) as ip:
        response = asyncio.ensure_future(request(ip))
        for _ in range(WAITS_MAX - 1):
            if not response.done():
                await asyncio.wait((response,), timeout=client.TIMEOUT_S / WAITS_MAX)
        await asyncio.wait_for(response, client.TIMEOUT_S / WAITS_MAX)


def _has_running_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def message(message_class: Any, attributes: Iterable[tuple[str, object]] = (), **fields: int) -> Message:
    """Return a message with the given attributes and header fields. All other fields are 0."""
    result = message_class()
    result.update(fields, attrs=list(attributes))
    return result


def get(message_type: int, request: Message, protocol: int = NETLINK_ROUTE) -> Message:
    """Return the response to a request for one object. Raises: OSError."""
    return decode(type(request), client.get(protocol, message_type, encode(request)))


def execute(message_type: int, request: Message, protocol: int = NETLINK_ROUTE, flags: int = 0) -> None:
    """Send a request for a change and wait for the acknowledgement. Raises: OSError."""
    client.do(protocol, message_type, flags, encode(request))


def encode(request: Message) -> bytes:
    """Return the payload of a message, without the netlink header."""
    request.encode()
    return bytes(request.data[client.HEADER_SIZE :])


def decode(message_class: Any, payload: bytes) -> Message:
    """Return the message with this payload. Raises: OSError (EPROTO)."""
    result = message_class(client.message(0, 0, payload))
    try:
        result.decode()
    except NetlinkDecodeError as error:
        raise OSError(errno.EPROTO, f"cannot decode netlink response: {error.exception}") from error
    return result

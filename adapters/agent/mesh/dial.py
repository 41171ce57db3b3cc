"""Opens a TCP connection to a host name or address, using whichever of its addresses connects first.

This follows RFC 8305 ("Happy Eyeballs"), except that IPv4 is tried first and each address gets a longer head start.
IPv4 is preferred because its header is smaller.

The route chooses the source address. If it differs from `--host`, each address is tried once more from `--host`, after
all others: in a routed network, only that may be reachable, and peers may admit no other.

A name lookup may take 30 s, which allows for silent name servers. If a name has several addresses, a further one is
tried every 1.5 s, IPv4 first, up to four of each family.

`aiohappyeyeballs` does not fit, because each attempt has its own source address and timeout.
"""

import asyncio
import contextlib
import encodings.idna  # noqa: F401  # the first lookup would load it, perhaps during an upgrade
import errno
import ipaddress
import os
import socket
from collections.abc import Callable
from typing import Any, NamedTuple

from core.events import DialStage
from core.private_addresses import is_private

LOOKUP_TIMEOUT_S = 30.0
"""The C library waits 5 s for each of up to three silent name servers, and tries twice."""
DIAL_TIMEOUT_S = 5.0
"""The timeout for the TCP handshake with one address. TCP retransmits a lost SYN after 1 and 3 s."""
HEAD_START_S = 1.5
"""The next address is tried as well if none has connected in this time. By then TCP has sent its SYN twice, and the
shortest interval between two dials (`REDIAL_MS`) has not passed yet."""
ADDRESSES_PER_FAMILY_MAX = 4
CONTROL_MSS = 1_220
"""Largest TCP segment of a control connection, in both directions. It fits the minimum MTU of IPv6, so a path MTU black
hole does not stall the connection. Many firewalls drop SYNs that announce less."""
FAMILIES = {socket.AF_INET: "IPv4", socket.AF_INET6: "IPv6"}
"""In order of preference."""

Attempt = asyncio.Task[socket.socket]


class Destination(NamedTuple):
    """One way to reach a host."""

    family: socket.AddressFamily
    address: Any  # the socket address, whose form depends on the family
    source: str = ""
    """The local address; empty to leave it to the route."""


async def call(
    host: str,
    port: int,
    on_stage: Callable[[DialStage], None] = lambda _: None,
    *,
    listen_address: str = "",
    prefers_private: bool = False,
) -> socket.socket:
    """Return a connection to the first address of `host` that accepts it. Raises: OSError.

    `listen_address` is the value of `--host`. `on_stage` is called before a lookup, and before each attempt unless
    `host` is an address that needs only one. `prefers_private` is for a host without a password, which would refuse a
    name's public addresses.
    """
    if _is_address(host):
        # An address must not wait for a thread, because lookups at a silent name server may occupy them all.
        family, *_, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)[0]
        destinations = _with_source([Destination(family, address)], listen_address)
        return await (_connect(*destinations) if len(destinations) == 1 else _race(destinations, on_stage))
    on_stage(DialStage.LOOKUP)
    destinations = await _look_up(host, port)
    if prefers_private:
        destinations.sort(key=lambda destination: not is_private(destination.address[0]))
    return await _race(_with_source(destinations, listen_address), on_stage)


def _with_source(destinations: list[Destination], source: str) -> list[Destination]:
    """Repeat those destinations with `source` that are of its family, and whose route would choose another."""
    if not _is_address(source) or ipaddress.ip_address(source).is_unspecified:
        return destinations
    family = socket.AF_INET6 if ":" in source else socket.AF_INET
    others = (item for item in destinations if item.family == family and not _is_routed_from(item, source))
    return [*destinations, *(item._replace(source=source) for item in others)]


def _is_routed_from(destination: Destination, source: str) -> bool:
    """Return whether the route to a destination has this source address. No packet is sent."""
    try:
        with socket.socket(destination.family, socket.SOCK_DGRAM) as probe:
            probe.connect(destination.address)
            return ipaddress.ip_address(probe.getsockname()[0]) == ipaddress.ip_address(source)
    except OSError:
        # A routing rule may apply only to packets from that source.
        return False


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


async def _look_up(host: str, port: int) -> list[Destination]:
    """Return the addresses of a host name, in the order in which to try them. Raises: socket.gaierror."""
    try:
        async with asyncio.timeout(LOOKUP_TIMEOUT_S):
            results = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except TimeoutError:
        raise socket.gaierror(socket.EAI_AGAIN, f"no response within {LOOKUP_TIMEOUT_S:g} seconds") from None
    destinations: list[Destination] = []
    for family in FAMILIES:
        addresses = dict.fromkeys(address for its_family, *_, address in results if its_family == family)
        destinations += (Destination(family, address) for address in list(addresses)[:ADDRESSES_PER_FAMILY_MAX])
    return destinations


async def _race(destinations: list[Destination], on_stage: Callable[[DialStage], None]) -> socket.socket:
    """Try each address once the earlier ones have failed or had their head start. Raises: OSError."""
    attempts: list[Attempt] = []
    connection: socket.socket | None = None
    try:
        for number, destination in enumerate(destinations, 1):
            on_stage(DialStage.CONNECT)
            attempts.append(asyncio.create_task(_connect(destination)))
            connection = await _first_connection(attempts, HEAD_START_S if number < len(destinations) else None)
            if connection is not None:
                return connection
        raise _error_of(destinations, attempts)
    finally:
        for attempt in attempts:
            # A task that cannot be cancelled is done: several may have connected at the same moment.
            if not attempt.cancel() and not attempt.exception() and attempt.result() is not connection:
                attempt.result().close()


async def _first_connection(attempts: list[Attempt], timeout_s: float | None) -> socket.socket | None:
    """Return the first connection that is made; None if all attempts have failed, or after the timeout."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while pending := [attempt for attempt in attempts if not attempt.done()]:
                await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if _connection_of(attempts) is not None:
                    break
    return _connection_of(attempts)


def _connection_of(attempts: list[Attempt]) -> socket.socket | None:
    return next((attempt.result() for attempt in attempts if attempt.done() and not attempt.exception()), None)


async def _connect(destination: Destination) -> socket.socket:
    family, address, source = destination
    connection = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, CONTROL_MSS)
        if source:
            connection.bind((source, 0))
        async with asyncio.timeout(DIAL_TIMEOUT_S):
            await asyncio.get_running_loop().sock_connect(connection, address)
    except BaseException:
        connection.close()
        raise
    return connection


def _error_of(destinations: list[Destination], attempts: list[Attempt]) -> BaseException:
    """Return the error of the last address. With both families, and without a timeout, describe the last of each.

    An attempt from `--host` counts only if it has reached the host.
    """
    errors: dict[str, OSError] = {}
    for (family, _, source), attempt in zip(destinations, attempts, strict=True):
        error = attempt.exception()
        assert error is not None, "all attempts have failed"
        if not isinstance(error, OSError):
            return error
        if not source or isinstance(error, ConnectionRefusedError):
            errors[FAMILIES[family]] = error
    timeouts: list[OSError] = [error for error in errors.values() if isinstance(error, TimeoutError)]
    if timeouts or len(errors) == 1:
        return (timeouts or list(errors.values()))[0]
    reasons = (f"{os.strerror(error.errno or errno.EIO).lower()} over {name}" for name, error in errors.items())
    return OSError(", ".join(reasons))

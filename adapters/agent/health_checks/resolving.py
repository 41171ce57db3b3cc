"""Resolves the host names of service endpoints with this host's resolver.

Loopback, unspecified and multicast addresses are omitted, because container traffic cannot be forwarded to them.
"""

from __future__ import annotations

import ipaddress
import socket
from dataclasses import dataclass

ADDRESSES_MAX = 16
"""The maximum number of addresses per name, which is also the limit of a service."""


@dataclass(frozen=True, slots=True)
class Resolved:
    """The result of a name lookup."""

    addresses: tuple[str, ...]
    """In ascending order."""
    why: str = ""
    """Why there are no addresses."""
    is_certain: bool = True
    """False after a temporary resolver failure, in which case the previous addresses may still be valid."""


def is_address(host: str) -> bool:
    """Return whether `host` is an IP address rather than a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def resolve(host: str) -> Resolved:
    """Resolve a name; an IP address resolves to itself. Blocks for as long as the resolver takes."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        is_certain = not isinstance(error, socket.gaierror) or error.errno not in (socket.EAI_AGAIN, socket.EAI_SYSTEM)
        reason = getattr(error, "strerror", None) or str(error)
        return Resolved((), f"cannot resolve {host}: {reason.lower()}", is_certain)
    # Link-local addresses are omitted: they include an interface name, which the kernel rules cannot express.
    all_of_it = sorted({str(place[0]) for *_, place in found if "%" not in str(place[0])})
    good = tuple(address for address in all_of_it if _is_elsewhere(address))
    if not good:
        what = f" ({all_of_it[0]})" if all_of_it and all_of_it[0] != host else ""
        why = (
            f"{host}{what} is reachable only from this host itself, so containers cannot be forwarded to it; use one "
            "of the host's other addresses"
        )
        return Resolved((), why)
    return Resolved(good[:ADDRESSES_MAX])


def _is_elsewhere(address: str) -> bool:
    found = ipaddress.ip_address(address)
    return not (found.is_loopback or found.is_unspecified or found.is_multicast)

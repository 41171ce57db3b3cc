"""Resolves the host names of load-balancer backends (the endpoints of `weave service`) with this host's resolver.

Loopback, unspecified and multicast addresses are omitted, because container traffic cannot be forwarded to them.
"""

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
        results = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        is_certain = not isinstance(error, socket.gaierror) or error.errno not in (socket.EAI_AGAIN, socket.EAI_SYSTEM)
        reason = getattr(error, "strerror", None) or str(error)
        return Resolved((), f"cannot resolve {host}: {reason.lower()}", is_certain)
    # Link-local addresses are omitted: they include an interface name, which the kernel rules cannot express.
    addresses = sorted({str(sockaddr[0]) for *_, sockaddr in results if "%" not in str(sockaddr[0])})
    usable = tuple(address for address in addresses if _is_forwardable(address))
    if not usable:
        detail = f" ({addresses[0]})" if addresses and addresses[0] != host else ""
        why = (
            f"{host}{detail} is reachable only from this host itself, so containers cannot be forwarded to it; use one "
            "of the host's other addresses"
        )
        return Resolved((), why)
    return Resolved(usable[:ADDRESSES_MAX])


def _is_forwardable(address: str) -> bool:
    ip = ipaddress.ip_address(address)
    return not (ip.is_loopback or ip.is_unspecified or ip.is_multicast)

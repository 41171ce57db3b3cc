"""Selects the host addresses on which the DNS server listens, and detects other DNS servers on them."""

import ipaddress
import socket
from collections.abc import Collection
from typing import Protocol

from adapters.shared.host_network import listening_sockets
from adapters.shared.options.dns import ServerOptions
from core.defaults import DNS_PORT

ADDRESSES_MAX = 64
"""The maximum number of host addresses on which the DNS server listens. A bridge has one or two."""
_WILDCARDS = {"0.0.0.0": 4, "::": 6}


class HostAddresses(Protocol):
    """The IP addresses of this host: `datapath/devices/host_addresses.py`."""

    def read(self, ifname: str | None) -> tuple[str, ...]:
        """Return the addresses of one interface, or of all for None, except IPv6 link-local ones. Raises: OSError."""

    def subscribe(self) -> socket.socket:
        """Return a socket that becomes readable whenever an address is added or removed. Raises: OSError."""


def host_addresses(options: ServerOptions, addresses: HostAddresses) -> tuple[str, ...]:
    """Return the listening addresses: the configured ones, else the Docker bridge's, else the weave bridge's.

    Raises: OSError.
    """
    if options.host and options.host not in _WILDCARDS:
        return (options.host,)
    if options.host:
        family = _WILDCARDS[options.host]
        hosts = [host for host in addresses.read(None) if ipaddress.ip_address(host).version == family]
    elif docker := docker_address(options, addresses):
        hosts = [docker]
    else:
        hosts = list(addresses.read(options.bridge))
    return tuple(dict.fromkeys(hosts))[:ADDRESSES_MAX]


def docker_address(options: ServerOptions, addresses: HostAddresses) -> str:
    """Return the IPv4 address of Docker's bridge; empty if there is none. Raises: OSError."""
    return next((host for host in addresses.read(options.docker_bridge) if ":" not in host), "")


def has_other_server(host: str, own_inodes: Collection[int]) -> bool:
    """Return whether another program is bound to UDP port 53 of an address. Raises: OSError.

    A test bind would also show this, but would make a program that starts at the same moment fail.
    """
    address = ipaddress.ip_address(host)
    others = (sock for sock in listening_sockets("udp", (DNS_PORT,)) if sock.inode not in own_inodes)
    # A socket bound to `::` usually accepts IPv4 as well.
    return any(
        sock.address == address or (sock.address.is_unspecified and sock.address.version >= address.version)
        for sock in others
    )

"""Selects the host addresses on which the DNS server listens, and detects other DNS servers on them.

IPv4 addresses are read with SIOCGIFCONF, which includes secondary addresses (netdevice(7)). IPv6 addresses and the
sockets of other programs are read from /proc (proc_net(5)).
"""

from __future__ import annotations

import array
import fcntl
import ipaddress
import socket
import struct
from collections.abc import Collection, Iterator
from pathlib import Path

from adapters.shared.options.dns import DNS_PORT, ServerOptions

ADDRESSES_MAX = 64
"""The maximum number of host addresses on which the DNS server listens. A bridge has one or two."""
ADDRESS_GROUPS = 0x10 | 0x100
"""Multicast groups of rtnetlink(7) for changes of IPv4 and IPv6 addresses."""
_SIOCGIFCONF = 0x8912
_REQUEST_SIZE = 40
_REQUESTS_MAX = 1_024
_IF_INET6 = Path("/proc/self/net/if_inet6")
_LINK_SCOPE = 0x20
_WILDCARDS = {"0.0.0.0": 4, "::": 6}
_UDP_SOCKETS = (Path("/proc/self/net/udp"), Path("/proc/self/net/udp6"))


def host_addresses(options: ServerOptions) -> tuple[str, ...]:
    """Return the listening addresses: the configured ones, else the Docker bridge's, else the weave bridge's.

    Raises: OSError.
    """
    if options.host and options.host not in _WILDCARDS:
        return (options.host,)
    if options.host:
        family = _WILDCARDS[options.host]
        hosts = [host for _, host in interface_addresses() if ipaddress.ip_address(host).version == family]
    elif docker := docker_address(options):
        hosts = [docker]
    else:
        hosts = [host for name, host in interface_addresses() if name == options.bridge]
    return tuple(dict.fromkeys(hosts))[:ADDRESSES_MAX]


def docker_address(options: ServerOptions) -> str:
    """Return the IPv4 address of Docker's bridge; empty if there is none. Raises: OSError."""
    return next((host for name, host in interface_addresses() if name == options.docker_bridge and ":" not in host), "")


def has_other_server(host: str, own_inodes: Collection[int]) -> bool:
    """Return whether another program is bound to UDP port 53 of an address. Raises: OSError.

    A test bind would also show this, but would make a program that starts at the same moment fail.
    """
    wanted = ipaddress.ip_address(host)
    for line in (line for file in _UDP_SOCKETS if file.exists() for line in file.read_text().splitlines()[1:]):
        fields = line.split()
        digits, _, port = fields[1].partition(":")
        if int(port, 16) == DNS_PORT and int(fields[9]) not in own_inodes:
            words = (int(digits[at : at + 8], 16) for at in range(0, len(digits), 8))
            bound = ipaddress.ip_address(array.array("I", words).tobytes())
            # A socket bound to `::` usually accepts IPv4 as well.
            if bound == wanted or (bound.is_unspecified and bound.version >= wanted.version):
                return True
    return False


def changes() -> socket.socket:
    """Return a socket that is readable whenever the addresses of this host have changed. Raises: OSError."""
    made = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)
    try:
        made.bind((0, ADDRESS_GROUPS))
    except OSError:
        made.close()
        raise
    return made


def interface_addresses() -> Iterator[tuple[str, str]]:
    """Yield each address of this host with the name of its interface, except link-local addresses of IPv6.

    Raises: OSError.
    """
    room = array.array("B", bytes(_REQUESTS_MAX * _REQUEST_SIZE))
    request = struct.pack("iP", len(room), room.buffer_info()[0])
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as query_socket:
        size = struct.unpack("iP", fcntl.ioctl(query_socket, _SIOCGIFCONF, request))[0]
    data = room.tobytes()[:size]
    for at in range(0, size, _REQUEST_SIZE):
        # The name may include a label, as in eth0:1.
        name = data[at : at + 16].split(b"\0", 1)[0].split(b":", 1)[0]
        yield name.decode("ascii", "replace"), socket.inet_ntoa(data[at + 20 : at + 24])
    if _IF_INET6.exists():
        for line in _IF_INET6.read_text().splitlines():
            digits, _, _, scope, _, device = line.split()
            if int(scope, 16) != _LINK_SCOPE:
                yield device, str(ipaddress.IPv6Address(bytes.fromhex(digits)))

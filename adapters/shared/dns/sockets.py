"""Opens and names the DNS server's sockets: one UDP and one TCP socket per address.

The agent opens them and passes them to the DNS server process. Each has a name, such as `udp 172.17.0.1:53`. The format
is the same in all versions, because sockets are handed over during an upgrade.
"""

import contextlib
import errno
import os
import socket

BACKLOG = 1_024
BUFFER_SIZE = 1024 * 1024
"""The buffers of a UDP socket, in bytes: enough for a burst of 2,000 small datagrams."""
SO_SNDBUFFORCE, SO_RCVBUFFORCE = 32, 33
IP_FREEBIND = 15
"""Allows binding to an address that is not assigned yet; it applies to both address families. Source: ip(7)."""

SocketAddress = tuple[str, int]
"""Address and port."""


def host_port_text(address: SocketAddress) -> str:
    """Format an address as `host:port`, with brackets for IPv6."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def socket_names(address: SocketAddress) -> tuple[str, str]:
    """Return the names of the UDP and the TCP socket at an address."""
    return f"udp {host_port_text(address)}", f"tcp {host_port_text(address)}"


def open_sockets(address: SocketAddress, *, may_be_missing: bool = False) -> tuple[socket.socket, socket.socket]:
    """Return a UDP and a TCP socket that listen on an address and port.

    With `may_be_missing`, the address need not be assigned to an interface yet (IP_FREEBIND). Raises: OSError.
    """
    family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    with contextlib.ExitStack() as on_error:
        udp = on_error.enter_context(socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK))
        tcp = on_error.enter_context(socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
        enlarge_buffers(udp)
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        for sock in (udp, tcp):
            if family == socket.AF_INET6:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            sock.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, may_be_missing)
            sock.bind(socket_address(address))
        tcp.listen(BACKLOG)
        on_error.pop_all()
    return udp, tcp


def enlarge_buffers(udp: socket.socket) -> None:
    """Let a socket hold a burst of queries or responses.

    The send buffer matters too: datagrams for a dead neighbour count against it while they wait for ARP.
    """
    for forced, capped in ((SO_SNDBUFFORCE, socket.SO_SNDBUF), (SO_RCVBUFFORCE, socket.SO_RCVBUF)):
        try:
            udp.setsockopt(socket.SOL_SOCKET, forced, BUFFER_SIZE)
        except PermissionError:
            # Without CAP_NET_ADMIN, the limit of `net.core` applies, which is 208 kB on most hosts.
            udp.setsockopt(socket.SOL_SOCKET, capped, BUFFER_SIZE)


def socket_address(address: tuple[str, int]) -> tuple[str, int] | tuple[str, int, int, int]:
    """Return the address tuple for `bind` or `connect`.

    For `fe80::1%eth0` it includes the interface index, which may change. Raises: OSError if there is no such interface.
    """
    host, _, zone = address[0].partition("%")
    if not zone:
        return address
    try:
        return host, address[1], 0, int(zone) if zone.isdecimal() else socket.if_nametoindex(zone)
    except OSError as error:
        # This exception has no errno.
        raise OSError(errno.ENODEV, os.strerror(errno.ENODEV)) from error

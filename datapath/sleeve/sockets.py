"""Opens the UDP sockets of the sleeve (the userspace transport), and sends and receives datagrams on them.

Each neighbouring host gets a connected socket (`Sockets`), so that the kernel demultiplexes its datagrams and reports
the path MTU. Datagrams from any other address arrive on an unconnected socket, of which there is one per IP version.
All sockets share one port through SO_REUSEPORT. A host may have several addresses, so the unconnected sockets report
the one at which each datagram has arrived, and a connected socket can be bound to it.

Datagrams are never fragmented by IP; `pmtu.py` discovers how large they may be.
"""

import contextlib
import errno
import socket
import struct
from typing import Any

from datapath.sleeve.buffer import Buffer
from datapath.sleeve.encoder import Encoder, calls

BUFFER_SIZE = 4 << 20
"""The socket buffer size in bytes. With the default, bursts of super-frames were dropped; 16 MB was no better."""
_SOL_UDP, _UDP_SEGMENT, _UDP_GRO = socket.IPPROTO_UDP, 103, 104
_IP_MTU_DISCOVER, _IP_MTU, _PROBE = 10, 14, 3
_IPV6_MTU_DISCOVER, _IPV6_MTU = 23, 24
_HEADERS, _HEADERS_IPV6 = 28, 48
"""The size of the IP and UDP headers in bytes."""
_SO_SNDBUFFORCE, _SO_RCVBUFFORCE = 32, 33
_SO_MEMINFO = 55
_MEMINFO = struct.Struct("9I")
"""The last word counts dropped datagrams. Source: linux/sock_diag.h, SK_MEMINFO_DROPS."""
_SEGMENT = struct.Struct("H")
_GRO = struct.Struct("i")
_IP_PKTINFO = 8
_PKTINFO, _PKTINFO_IPV6 = struct.Struct("4x4s4x"), struct.Struct("16s4x")
"""The local address in `struct in_pktinfo` and `struct in6_pktinfo`. Source: ip(7), ipv6(7)."""
ANCILLARY_SIZE = socket.CMSG_SPACE(_GRO.size) + socket.CMSG_SPACE(_PKTINFO_IPV6.size)
"""The size of the control messages that report the segment size of UDP GRO, and the local address."""
_NO_OFFLOAD = (errno.EINVAL, errno.EIO, errno.EOPNOTSUPP)
"""Errors of a kernel or a path that does not support UDP segmentation offload."""
Address = tuple[str, int]
"""IP address and port. A link-local IPv6 address ends with `%` and the index of its interface."""


def open_unconnected(host: str, port: int) -> tuple[socket.socket, ...]:
    """Return one unconnected socket on `host`, or if that is empty, one per IP version that the kernel supports.

    Raises: OSError.
    """
    if host:
        return (open_socket(host, port),)
    ipv4 = open_socket("0.0.0.0", port)
    try:
        return ipv4, open_socket("::", port)
    except OSError as error:
        if error.errno == errno.EAFNOSUPPORT:
            return (ipv4,)
        ipv4.close()
        raise


def open_socket(host: str, port: int) -> socket.socket:
    """Return an unconnected socket on a port. Raises: OSError."""
    sock = unbound_socket(family_of(host))
    try:
        sock.bind(resolved((host, port)))
    except OSError:
        sock.close()
        raise
    return sock


def report_local_addresses(sock: socket.socket) -> None:
    """Make `receive` return the local address of each datagram on a socket. Raises: OSError."""
    if sock.family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    else:
        sock.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)


def unbound_socket(family: int) -> socket.socket:
    """Return an unbound socket with all options set, some of which require root. Raises: OSError."""
    sock = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        # SO_REUSEADDR would let processes of other users share the port, and receive its datagrams.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            sock.setsockopt(socket.IPPROTO_IPV6, _IPV6_MTU_DISCOVER, _PROBE)
        else:
            sock.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _PROBE)
        for option in (_SO_SNDBUFFORCE, _SO_RCVBUFFORCE):
            sock.setsockopt(socket.SOL_SOCKET, option, BUFFER_SIZE)
        with contextlib.suppress(OSError):
            # Kernels before 5.0 have no UDP GRO, which only costs performance.
            sock.setsockopt(_SOL_UDP, _UDP_GRO, 1)
    except OSError:
        sock.close()
        raise
    return sock


def family_of(host: str) -> socket.AddressFamily:
    """Return the address family of a host. A hostname, which `--host` may be, counts as IPv4."""
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def resolved(address: Address) -> Any:
    """Return an address in the form of the socket API, which differs between IPv4 and IPv6. Raises: OSError."""
    host, port = address
    # Pass bytes, because for a str Python would import its IDNA codec.
    return socket.getaddrinfo(host.encode(), port, family_of(host), socket.SOCK_DGRAM)[0][4]


def local_address(family: socket.AddressFamily, host: str, port: int) -> Any:
    """Return the local address for a socket: the one that we listen on, or any if that is of the other family.

    Raises: OSError.
    """
    return resolved((host, port)) if host and family_of(host) == family else ("", port)


def text_of(address: Address) -> str:
    """Return an address as text."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def receive(source: socket.socket, inbox: Buffer, at: int) -> tuple[int, int, Address, str]:
    """Receive into the inbox from `at` on; return total size, spacing of the datagrams, the sender's address, and the
    local IP address, which is empty without `report_local_addresses`.

    Raises: OSError, BlockingIOError when there is nothing.
    """
    size, ancillary, _, remote = source.recvmsg_into([inbox.view[at:]], ANCILLARY_SIZE)
    spacing, local = size, ""
    for level, kind, data in ancillary:
        if level == _SOL_UDP and kind == _UDP_GRO:
            spacing = _GRO.unpack(data[: _GRO.size])[0]
        elif level == socket.IPPROTO_IP and kind == _IP_PKTINFO:
            local = socket.inet_ntop(socket.AF_INET, _PKTINFO.unpack(data)[0])
        elif level == socket.IPPROTO_IPV6 and kind == socket.IPV6_PKTINFO:
            local = socket.inet_ntop(socket.AF_INET6, _PKTINFO_IPV6.unpack(data)[0])
    if len(remote) > 2:
        host, port, _, zone = remote
        remote = (f"{host}%{zone}" if zone else host, port)
    return size, spacing, remote, local


def count_overruns(source: socket.socket) -> int:
    """Return the number of receive buffer overruns of a socket. Datagrams coalesced by GRO count as one."""
    return int(_MEMINFO.unpack(source.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO.size))[-1])


class Sockets:
    """Sends to one neighbour through a connected socket."""

    def __init__(self, host: str, port: int, remote: Address) -> None:
        self._host = host
        self._port = port
        self._has_segmentation = True
        self.remote = remote
        """The neighbour's address."""
        self.local = ""
        """The IP address of this host at which the socket receives."""
        self.socket: socket.socket | None = None
        """The socket that is connected to it; None while it cannot be reached."""
        self.errors = 0
        """The number of failed sends."""

    def connect(self, remote: Address, unbound: socket.socket, local: str = "") -> socket.socket | None:
        """Connect a new socket to an address and return it; None when there is no route.

        `local` is the source address. If it is empty, the socket uses the address that we listen on, or the route's.
        """
        self.close()
        self.remote = remote
        self._has_segmentation = True
        try:
            self._bind(unbound, local)
            unbound.connect(resolved(remote))
            self.socket, self.local = unbound, unbound.getsockname()[0]
        except OSError:
            unbound.close()
            self.errors += 1
        return self.socket

    def inherit(self, held: socket.socket, remote: Address) -> None:
        """Use a socket that is connected already."""
        self.socket, self.remote, self.local = held, remote, held.getsockname()[0]

    def send(self, encoder: Encoder, total: int, spacing: int) -> None:
        """Send a batch of datagrams of `spacing` bytes, of which the last may be shorter. Failed sends are counted, and
        not retried."""
        if self.socket is None:
            self.errors += 1
            return
        for start, stop in calls(total, spacing) if self._has_segmentation else _one_by_one(0, total, spacing):
            parts = encoder.parts(start, stop)
            try:
                if stop - start <= spacing:
                    self.socket.sendmsg(parts)
                else:
                    self.socket.sendmsg(parts, [(_SOL_UDP, _UDP_SEGMENT, _SEGMENT.pack(spacing))])
            except OSError as error:
                if error.errno in _NO_OFFLOAD and stop - start > spacing:
                    self._has_segmentation = False
                    self._send_each(encoder, start, stop, spacing)
                else:
                    # The error may concern an earlier datagram (ICMP), but this one was not sent either.
                    self.errors += 1

    def send_one(self, datagram: memoryview) -> None:
        """Send one datagram, as `send` does."""
        try:
            if self.socket is not None:
                self.socket.send(datagram)
                return
        except OSError:
            pass
        self.errors += 1

    def room(self) -> int | None:
        """Return the largest UDP payload in bytes that fits the kernel's path MTU, or None if it is unknown."""
        if self.socket is None:
            return None
        try:
            if self.socket.family == socket.AF_INET6:
                return self.socket.getsockopt(socket.IPPROTO_IPV6, _IPV6_MTU) - _HEADERS_IPV6
            return self.socket.getsockopt(socket.IPPROTO_IP, _IP_MTU) - _HEADERS
        except OSError:
            return None

    def close(self) -> None:
        """Close the socket."""
        if self.socket is not None:
            self.socket.close()
            self.socket = None

    def _bind(self, unbound: socket.socket, local: str) -> None:
        """Bind a socket to our port. Raises: OSError."""
        try:
            unbound.bind(local_address(unbound.family, local or self._host, self._port))
        except OSError:
            # The address has just been removed, or it is link-local, in which case the route selects it anyway.
            unbound.bind(local_address(unbound.family, self._host, self._port))

    def _send_each(self, encoder: Encoder, start: int, stop: int, spacing: int) -> None:
        assert self.socket is not None, "the socket must be open"
        for offset, end in _one_by_one(start, stop, spacing):
            try:
                self.socket.sendmsg(encoder.parts(offset, end))
            except OSError:
                self.errors += 1


def _one_by_one(start: int, stop: int, spacing: int) -> list[tuple[int, int]]:
    return [(offset, min(stop, offset + spacing)) for offset in range(start, stop, spacing)]

"""Asks the kernel for the sockets on some local ports, as `ss` does.

The kernel applies the filter, so other sockets cost almost nothing. The command line uses this too, and so it cannot
use the netlink client of `datapath`.

Source: sock_diag(7), linux/inet_diag.h.
"""

import ipaddress
import os
import socket
import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, DUMP_REQUEST = 4, 20, 0x301
NLMSG_ERROR, NLMSG_DONE = 2, 3
INET_DIAG_REQ_BYTECODE, INET_DIAG_BC_JMP, INET_DIAG_BC_S_EQ = 1, 1, 11
HEADER = struct.Struct("=IHH8x")
"""`struct nlmsghdr`: length, type and flags."""
ATTRIBUTE = struct.Struct("=HH")
"""`struct nlattr`: length and type."""
REQUEST = struct.Struct("=BB2xI48x")
"""`struct inet_diag_req_v2`: family, protocol, and a bit for each wanted state."""
RESPONSE = struct.Struct("=4x2s2x16s44xI")
"""`struct inet_diag_msg`: the local port and address in network byte order, and the inode."""
OPERATION = struct.Struct("=BBH")
"""`struct inet_diag_bc_op`: the code, and the bytes to advance if its condition is true, and if it is false."""
ADDRESS_SIZES = {socket.AF_INET: 4, socket.AF_INET6: 16}
PORTS_MAX = 1_024
"""Ports in one request, whose filter must fit into 64 KiB."""
RECEIVE_SIZE, TIMEOUT_S = 65_536, 5


class ListeningSocket(NamedTuple):
    """A listening TCP socket or an unconnected UDP socket."""

    address: ipaddress.IPv4Address | ipaddress.IPv6Address
    port: int
    inode: int


def sockets_on(protocol: int, state: int, ports: Sequence[int]) -> Iterator[ListeningSocket]:
    """Yield the IPv4 and IPv6 sockets in one state. Raises: OSError; ENOENT if the protocol's module is missing."""
    for start in range(0, len(ports), PORTS_MAX):
        port_filter = _filter(ports[start : start + PORTS_MAX])
        for family, size in ADDRESS_SIZES.items():
            for response in _dump(REQUEST.pack(family, protocol, 1 << state) + port_filter):
                port, address, inode = RESPONSE.unpack_from(response)
                yield ListeningSocket(ipaddress.ip_address(address[:size]), int.from_bytes(port, "big"), inode)


def _filter(ports: Sequence[int]) -> bytes:
    """Return the attribute with a program that accepts these local ports.

    A program accepts by jumping to its end, and rejects by jumping beyond it. So it is built from the end.
    """
    step = OPERATION.size
    program = OPERATION.pack(INET_DIAG_BC_JMP, step, 2 * step)
    for port in ports:
        skip_unless_equal = OPERATION.pack(INET_DIAG_BC_S_EQ, 2 * step, 3 * step) + OPERATION.pack(0, 0, port)
        accept = OPERATION.pack(INET_DIAG_BC_JMP, step, step + len(program))
        program = skip_unless_equal + accept + program
    return ATTRIBUTE.pack(ATTRIBUTE.size + len(program), INET_DIAG_REQ_BYTECODE) + program


def _dump(request: bytes) -> Iterator[bytes]:
    """Yield the payload of each response. Raises: OSError."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as sock:
        sock.settimeout(TIMEOUT_S)
        sock.send(HEADER.pack(HEADER.size + len(request), SOCK_DIAG_BY_FAMILY, DUMP_REQUEST) + request)
        unread = b""
        while True:
            unread = unread or sock.recv(RECEIVE_SIZE)
            length, kind, _ = HEADER.unpack_from(unread)
            payload, unread = unread[HEADER.size : length], unread[length:]
            if kind in (NLMSG_ERROR, NLMSG_DONE):
                break
            yield payload
    if number := -struct.unpack_from("=i", payload)[0]:
        raise OSError(number, os.strerror(number))

"""Creates veth pairs and makes ports of them: programs, and the MAC address behind a port.

Each container needs these calls, and containers wait for them. So the netlink messages are built by hand, as in
`datapath.netlink.changes`: a request takes some 50 µs instead of a millisecond, beside what the kernel does.
"""

from __future__ import annotations

import errno
import socket
import struct

from datapath.devices.interfaces import DATA, DEL_LINK, INFO, KIND, LINK, MAC, MTU, NAME, NEW_LINK
from datapath.netlink import client
from datapath.netlink.client import CREATE, EXCLUSIVE, REPLACE, attribute

VETH_PEER, NETNS_FD, GSO_SIZE_MAX = 1, 28, 41
"""Source: linux/veth.h, linux/if_link.h."""
NEW_NEIGHBOUR, NEW_DISCIPLINE, NEW_FILTER = 28, 36, 44
"""Source: linux/rtnetlink.h."""
NEIGHBOUR = struct.Struct("=BxxxiHBB")
"""`struct ndmsg`: family, index, state, flags, type."""
LINK_ADDRESS = 2
CONTROL = struct.Struct("=BxxxiIII")
"""`struct tcmsg`: family, index, handle, parent, information."""
CLSACT, CLSACT_HANDLE = 0xFFFFFFF1, 0xFFFF0000
CONTROL_KIND, CONTROL_OPTIONS = 1, 2
BPF_FD, BPF_NAME, BPF_FLAGS, DIRECT_ACTION = 6, 7, 8, 1
ALL_PROTOCOLS = socket.htons(3)


def create_pair(
    outer: str, inner: str, netns: int | None = None, *, mac: str = "", mtu: int, gso_size_max: int = 0
) -> None:
    """Create a veth pair. `netns` is a descriptor of the network namespace of its inner end; None for this one.

    Raises: OSError.
    """
    peer = LINK.pack(socket.AF_UNSPEC, 0, 0, 0, 0) + text(NAME, inner) + _number(MTU, mtu)
    if netns is not None:
        peer += _number(NETNS_FD, netns)
    if mac:
        peer += attribute(MAC, bytes.fromhex(mac.replace(":", "")))
    if gso_size_max:
        peer += _number(GSO_SIZE_MAX, gso_size_max)
    kind = text(KIND, "veth") + attribute(DATA, attribute(VETH_PEER, peer))
    head = LINK.pack(socket.AF_UNSPEC, 0, 0, 0, 0) + text(NAME, outer) + _number(MTU, mtu)
    _do(NEW_LINK, CREATE | EXCLUSIVE, head + attribute(INFO, kind))


def delete(index: int) -> None:
    """Delete an interface, and with it the other end of a pair. Raises: OSError (ENODEV if there is none)."""
    _do(DEL_LINK, 0, LINK.pack(socket.AF_UNSPEC, 0, index, 0, 0))


def add_hooks(index: int) -> None:
    """Give an interface the clsact hooks for programs. Raises: OSError (FileExistsError if it has them)."""
    head = CONTROL.pack(socket.AF_UNSPEC, index, CLSACT_HANDLE, CLSACT, 0)
    _do(NEW_DISCIPLINE, CREATE | EXCLUSIVE, head + text(CONTROL_KIND, "clsact"))


def set_program(index: int, parent: int, handle: int, priority: int, name: str, program: int) -> None:
    """Attach a program to a clsact hook, in place of the one with the same handle. Raises: OSError."""
    try:
        add_hooks(index)
    except OSError as error:
        if error.errno != errno.EEXIST:
            raise
    options = _number(BPF_FD, program) + text(BPF_NAME, name) + _number(BPF_FLAGS, DIRECT_ACTION)
    head = CONTROL.pack(socket.AF_UNSPEC, index, handle, parent, priority << 16 | ALL_PROTOCOLS)
    _do(NEW_FILTER, CREATE, head + text(CONTROL_KIND, "bpf") + attribute(CONTROL_OPTIONS, options))


def set_bridge_entry(index: int, mac: str, *, flags: int, state: int) -> None:
    """Tell the bridge that a MAC address is behind a port. Raises: OSError."""
    head = NEIGHBOUR.pack(socket.AF_BRIDGE, index, state, flags, 0)
    _do(NEW_NEIGHBOUR, CREATE | REPLACE, head + attribute(LINK_ADDRESS, bytes.fromhex(mac.replace(":", ""))))


def _do(kind: int, flags: int, body: bytes) -> None:
    client.do(socket.NETLINK_ROUTE, kind, flags, body)


def _number(kind: int, value: int) -> bytes:
    return attribute(kind, struct.pack("=I", value))


def text(kind: int, value: str) -> bytes:
    """Return an attribute that is a text."""
    return attribute(kind, value.encode() + b"\0")

"""Runs the eBPF programs on single crafted packets, without interfaces."""

from __future__ import annotations

import ctypes
import socket
import struct

from core.kernel.policy_objects import SetId
from datapath.bpf import syscall
from datapath.bpf.programs import Programs

PROG_TEST_RUN = 10
RUN = struct.Struct("<IIIIQQ")
"""The first fields of `attr.test`: program, return value, and the sizes and addresses of the input and output."""
PASSES, DROPPED = 0, 2
LOOPBACK = 1
"""The interface index that a test packet appears to be on."""
OWN, OTHER = "10.32.0.2", "10.32.0.9"
DENY_ALL = SetId(7)
"""A policy set without rules, which denies all traffic."""
TCP, UDP = 6, 17
MORE_FRAGMENTS = 0x2000


def run(programs: Programs, name: str, source: str, target: str, rest: tuple[int, int, bytes]) -> int:
    """Return a program's verdict on an IPv4 packet. `rest` is its protocol, fragment field and payload."""
    protocol, fragment, payload = rest
    header = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(payload), 1, fragment, 64, protocol, 0)
    frame = bytes.fromhex("0200000000020200000000090800") + header + socket.inet_aton(source) + socket.inet_aton(target)
    data = ctypes.create_string_buffer(frame + payload, len(frame + payload))
    attr = RUN.pack(programs.fds[name], 0, len(data), 0, ctypes.addressof(data), 0)
    request = ctypes.create_string_buffer(attr.ljust(80, b"\0"), 80)
    syscall._call(PROG_TEST_RUN, request)
    result: int = RUN.unpack_from(request)[1]
    return result

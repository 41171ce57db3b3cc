"""Runs the eBPF programs on single crafted packets, without interfaces."""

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
MACS = bytes.fromhex("020000000002 020000000009")
"""The destination and source MAC address of a frame."""
IPV4, IPV6 = b"\x08\x00", b"\x86\xdd"


def run(
    programs: Programs, name: str, source: str, target: str, rest: tuple[int, int, bytes], *, macs: bytes = MACS
) -> int:
    """Return a program's verdict on an IPv4 packet. `rest` is its protocol, fragment field and payload."""
    protocol, fragment, payload = rest
    header = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(payload), 1, fragment, 64, protocol, 0)
    return _run_frame(
        programs, name, macs + IPV4 + header + socket.inet_aton(source) + socket.inet_aton(target) + payload
    )


def run_ipv6(programs: Programs, name: str, source: str, target: str, rest: tuple[int, bytes]) -> int:
    """Return a program's verdict on an IPv6 packet. `rest` is its next header and payload."""
    next_header, payload = rest
    header = struct.pack("!IHBB", 6 << 28, len(payload), next_header, 64)
    addresses = b"".join(socket.inet_pton(socket.AF_INET6, address) for address in (source, target))
    return _run_frame(programs, name, MACS + IPV6 + header + addresses + payload)


def _run_frame(programs: Programs, name: str, frame: bytes) -> int:
    data = ctypes.create_string_buffer(frame, len(frame))
    attr = RUN.pack(programs.fds[name], 0, len(data), 0, ctypes.addressof(data), 0)
    request = ctypes.create_string_buffer(attr.ljust(80, b"\0"), 80)
    syscall._call(PROG_TEST_RUN, request)
    result: int = RUN.unpack_from(request)[1]
    return result

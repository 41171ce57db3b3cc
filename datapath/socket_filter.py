"""Attaches classic BPF programs to sockets. Source: the kernel's Documentation/networking/filter.rst."""

import ctypes
import socket
import struct

SO_ATTACH_FILTER = 26
Program = tuple[tuple[int, int, int, int], ...]
"""Instructions as in `struct sock_filter`: the opcode, the jumps if true and if false, and the operand."""


def attach_filter(sock: socket.socket, program: Program) -> None:
    """Let a socket receive only as many bytes of each packet as a program returns. Raises: OSError."""
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in program))
    # The kernel copies the program, so the buffer may be freed afterwards.
    sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HL", len(program), ctypes.addressof(code)))

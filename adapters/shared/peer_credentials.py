"""Identifies the process at the other end of a Unix socket. Source: unix(7)."""

import socket
import struct

UCRED = struct.Struct("iII")


def peer_pid(connection: socket.socket) -> int:
    """Return the PID of the peer; 0 if it is in a PID namespace that is not visible here. Raises: OSError."""
    return int(UCRED.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, UCRED.size))[0])

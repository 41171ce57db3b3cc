"""Process file descriptors, which identify a process even if its PID is reused.

`os.pidfd_open` and `signal.pidfd_send_signal` exist only in a Python that was built against the headers of Linux 5.3 or
later, which those of conda-forge and older ones of uv were not. This module makes the system calls itself.

Source: pidfd_open(2), pidfd_send_signal(2).
"""

import ctypes
import os

SYS_PIDFD_SEND_SIGNAL, SYS_PIDFD_OPEN = 424, 434
"""The numbers are the same on x86-64 and arm64."""

_libc = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when the process exits. Raises: ProcessLookupError, OSError."""
    return _syscall(SYS_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(fd: int, number: int) -> None:
    """Send a signal to the process of a descriptor. Raises: ProcessLookupError, OSError."""
    _syscall(SYS_PIDFD_SEND_SIGNAL, fd, number, 0, 0)


def _syscall(*args: int) -> int:
    result: int = _libc.syscall(*map(ctypes.c_long, args))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result

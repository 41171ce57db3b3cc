"""Counts the CPU time of a thread and of everything that it starts later, including daemons that detach.

`getrusage` would miss those, because it adds only the children that were waited for. Source: perf_event_open(2).
"""

import ctypes
import os
import platform
import struct
import sys

SYS_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
PERF_TYPE_SOFTWARE, PERF_COUNT_SW_TASK_CLOCK, PERF_FLAG_FD_CLOEXEC = 1, 1, 8
PERF_EVENT_ATTR = struct.Struct("IIQ24xQ16x")
"""The fields `type`, `size` and `config`, and the flags."""
INHERIT = 1 << 1
THIS_THREAD, ANY_CPU, NO_GROUP = 0, -1, -1


class TaskClock:
    """A counter that starts at zero in the calling thread."""

    def __init__(self) -> None:
        """Raises: OSError if the kernel refuses, as Debian's does for ordinary users."""
        attributes = PERF_EVENT_ATTR.pack(PERF_TYPE_SOFTWARE, PERF_EVENT_ATTR.size, PERF_COUNT_SW_TASK_CLOCK, INHERIT)
        arguments = map(ctypes.c_long, (THIS_THREAD, ANY_CPU, NO_GROUP, PERF_FLAG_FD_CLOEXEC))
        libc = ctypes.CDLL(None, use_errno=True)
        fd = libc.syscall(SYS_PERF_EVENT_OPEN[platform.machine()], attributes, *arguments)
        if fd < 0:
            raise OSError(ctypes.get_errno(), f"perf_event_open: {os.strerror(ctypes.get_errno())}")
        self._counter = open(fd, "rb", buffering=0)  # noqa: SIM115  # `close` closes it

    def seconds(self) -> float:
        """Return the CPU time so far."""
        return int.from_bytes(self._counter.read(8), sys.byteorder) / 1e9

    def close(self) -> None:
        """Stop counting."""
        self._counter.close()

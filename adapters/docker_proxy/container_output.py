"""Writes a line to a container's standard error, so that `docker logs` shows why the application has not started."""

import contextlib
import os
import stat

TERMINAL_MAJORS = range(136, 144)
"""The major numbers of /dev/pts devices. Source: devices.txt of Linux."""
SIZE_MAX = 4_000
"""Bytes; less than PIPE_BUF, so the write is atomic."""


def write_line(pid: int, text: str) -> None:
    """Write to the standard error of a process, if that is a pipe or a terminal. Never blocks. Raises: OSError."""
    with contextlib.ExitStack() as stack:
        # The container controls this descriptor, so check its type before opening it for writing.
        path_fd = os.open(f"/proc/{pid}/fd/2", os.O_PATH)
        stack.callback(os.close, path_fd)
        status = os.fstat(path_fd)
        if stat.S_ISFIFO(status.st_mode) or (
            stat.S_ISCHR(status.st_mode) and os.major(status.st_rdev) in TERMINAL_MAJORS
        ):
            fd = os.open(f"/proc/self/fd/{path_fd}", os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
            stack.callback(os.close, fd)
            os.write(fd, f"weave: {text}".encode(errors="replace")[:SIZE_MAX] + b"\n")

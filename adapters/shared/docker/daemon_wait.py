"""Waits for a stopped Docker daemon to start, using almost no CPU on an idle host.

At startup the daemon creates its socket or, if systemd holds the socket, a PID file in the same directory. An
inotify(7) watch on that directory therefore triggers the next connection attempt. Polling with exponential backoff
covers the cases in which inotify cannot help, such as a daemon on TCP, or a container that mounts only the socket.
"""

import asyncio
import ctypes
import os

FIRST_S, FACTOR, MAX_S = 1.0, 2.0, 10.0
"""The backoff between attempts while no file appears in the directory."""
SETTLE_S = 0.1
"""The delay after a new file: a socket exists before it accepts connections, and files may appear in bursts."""
_IN_CREATE, _IN_MOVED_TO = 0x100, 0x80
_FLAGS = os.O_NONBLOCK | os.O_CLOEXEC


class DaemonWait:
    """Schedules the attempts to connect to one daemon."""

    def __init__(self, address: str) -> None:
        """`address` is `unix://PATH` or `tcp://HOST:PORT`."""
        path = address.removeprefix("unix://") if address.startswith("unix://") else ""
        self._directory = os.path.dirname(os.path.realpath(path)) if path else ""
        self._watch = -1
        self._pause_s = FIRST_S

    async def next_attempt(self) -> None:
        """Wait until it is time for another attempt."""
        if self._watch < 0:
            # A file created before the watch was added is found after the first delay, which is short.
            self._watch = _watch(self._directory)
        try:
            async with asyncio.timeout(self._pause_s):
                await _readable(self._watch)
        except TimeoutError:
            self._pause_s = min(self._pause_s * FACTOR, MAX_S)
            return
        self.close()
        await asyncio.sleep(SETTLE_S)

    def close(self) -> None:
        """Remove the watch and reset the backoff, because the daemon was reached or is no longer needed."""
        if self._watch >= 0:
            os.close(self._watch)
        self._watch, self._pause_s = -1, FIRST_S


async def _readable(fd: int) -> None:
    """Wait until a descriptor is readable; forever if `fd` is negative."""
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    if fd >= 0:
        loop.add_reader(fd, ready.set)
    try:
        await ready.wait()
    finally:
        if fd >= 0:
            loop.remove_reader(fd)


def _watch(directory: str) -> int:
    """Return an inotify descriptor that reports new files in a directory; -1 if it cannot be watched."""
    libc = ctypes.CDLL(None)
    fd = int(libc.inotify_init1(_FLAGS)) if directory else -1
    if fd >= 0 and libc.inotify_add_watch(fd, os.fsencode(directory), _IN_CREATE | _IN_MOVED_TO) < 0:
        os.close(fd)
        return -1
    return fd

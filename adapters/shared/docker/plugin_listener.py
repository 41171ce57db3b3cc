"""Opens the Unix sockets on which the Docker plugin accepts connections from Docker.

The agent opens them before it starts the plugin process, so that Docker can connect before the process is ready. Docker
holds locks while it waits for a response, and retries for 15 seconds if nothing is listening. This module avoids slow
imports.
"""

import contextlib
import os
import socket
from pathlib import Path

BACKLOG = 128
SOCKET_MODE = 0o600


class ListenError(Exception):
    """A socket cannot be opened; the message explains why."""


def open_listener(path: Path) -> socket.socket:
    """Return a socket that listens at `path`, atomically replacing any existing one. Raises: ListenError."""
    temporary = path.with_name(f"{path.name}.{os.getpid()}")
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        temporary.unlink(missing_ok=True)
        old_umask = os.umask(0o777 & ~SOCKET_MODE)
        try:
            listener.bind(str(temporary))
        finally:
            os.umask(old_umask)
        listener.listen(BACKLOG)
        temporary.replace(path)
    except OSError as error:
        listener.close()
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)
        raise ListenError(f"the plugin cannot listen on {path}: {error.strerror}") from error
    return listener

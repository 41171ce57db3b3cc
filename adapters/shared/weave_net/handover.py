"""Delays the agent's startup until `weave import`, which migrates a host from Weave Net, has stopped the old router.

Loading the agent's code and checking the host take most of the agent's startup time. `weave import` therefore starts
the agent while the router still forwards traffic. That shortens the traffic interruption, and reveals an agent that
cannot run before anything has changed.

`weave import` listens on a Unix socket. If the agent can connect to that socket, it waits for one byte, which the
command sends after it has stopped the router. If the command dies first, the agent does not start.

The command may also die before the agent has connected. Its `weave launch` then keeps running, and keeps a file locked.
If nothing listens on the socket and that file is not locked, no migration is in progress, and the agent starts at once.
"""

import fcntl
import socket
from collections.abc import Callable
from pathlib import Path

SOCKET, LAUNCH_LOCK = "import.sock", "import-launch.lock"
"""In the runtime directory."""
PROCEED = b"1"


def await_turn(runtime: Path, preload: Callable[[], None] = lambda: None) -> bool:
    """Return whether the agent may start; at once unless `weave import` is launching it.

    `preload` is called before a wait.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        try:
            connection.connect(str(runtime / SOCKET))
        except OSError:
            return not is_launching(runtime)
        preload()
        try:
            return connection.recv(1) == PROCEED
        except ConnectionError:
            return False


def is_launching(runtime: Path) -> bool:
    """Return whether a `weave launch` that `weave import` has started is still running."""
    try:
        with (runtime / LAUNCH_LOCK).open() as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False

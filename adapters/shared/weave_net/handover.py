"""Delays the agent's startup until `weave import`, which migrates a host from Weave Net, has stopped the old router.

Loading the agent's code and checking the host take most of the agent's startup time. `weave import` therefore starts
the agent while the router still forwards traffic. That shortens the traffic interruption, and reveals an agent that
cannot run before anything has changed.

`weave import` listens on a Unix socket. If the agent can connect to that socket, it waits for one byte, which the
command sends after it has stopped the router. If the command dies first, the agent does not start. If nothing listens
on the socket, no migration is in progress, and the agent starts at once.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from pathlib import Path

SOCKET = "import.sock"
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
            return True
        preload()
        try:
            return connection.recv(1) == PROCEED
        except ConnectionError:
            return False

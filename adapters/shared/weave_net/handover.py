"""Delays the agent's startup until `weave import` has stopped Weave Net's router (its daemon).

Loading the agent's code and checking the host take most of the startup time. Doing both while the router still forwards
shortens the traffic interruption, and detects an agent that cannot run before anything has changed. `weave import`
listens on a socket; an agent that can connect to it waits for one byte. If the command dies instead of sending that
byte, the agent does not start.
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

"""Cooperates with the supervisors that restart the agent: systemd for its unit, and Docker for its container."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from pathlib import Path

from adapters.shared.agent_process import MARKER, MARKER_VARIABLE

STARTED = Path("/weave.started")
"""In the container's own file system: it is there when Docker starts the same container again."""


def notify_service_manager() -> None:
    """Tell systemd that the agent works, if it is one that has started us. Source: sd_notify(3). Raises: OSError."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.sendto(b"READY=1", "\0" + address[1:] if address.startswith("@") else address)


def remember(runtime: Path, env: Mapping[str, str]) -> None:
    """Write down that this process is the agent in a container, if it is."""
    if env.get(MARKER_VARIABLE):
        (runtime / MARKER).write_text(env[MARKER_VARIABLE])


def is_restarted_container(env: Mapping[str, str]) -> bool:
    """Say whether this process is the agent in a container that has run before; note that it has."""
    if not env.get(MARKER_VARIABLE):
        return False
    was_there = STARTED.exists()
    STARTED.touch()
    return was_there

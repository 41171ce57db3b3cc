"""Notifies systemd when the agent is ready, and detects whether it runs in a new or restarted Docker container."""

import os
import socket
from collections.abc import Mapping
from pathlib import Path

from adapters.shared.agent_process import MARKER, MARKER_VARIABLE

STARTED = Path("/weave.started")
"""A marker in the container's writable layer, which still exists when Docker restarts the same container."""


def notify_service_manager() -> None:
    """Notify systemd that the agent is ready, if systemd started it. Source: sd_notify(3). Raises: OSError."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.sendto(b"READY=1", "\0" + address[1:] if address.startswith("@") else address)


def remember(runtime: Path, env: Mapping[str, str]) -> None:
    """Record in the runtime directory that the agent runs in a container, if it does."""
    if env.get(MARKER_VARIABLE):
        (runtime / MARKER).write_text(env[MARKER_VARIABLE])


def is_restarted_container(env: Mapping[str, str]) -> bool:
    """Return whether the agent runs in a container that has been started before, and create the marker."""
    if not env.get(MARKER_VARIABLE):
        return False
    existed = STARTED.exists()
    STARTED.touch()
    return existed

"""Creates the directory that holds this host's part of each placed project.

People copy and sync a project's directory, and a copy with the host's part would start the first host's database.
"""

from __future__ import annotations

import os
from pathlib import Path

from adapters.shared.command_line import warn

HOST_DIRECTORY = Path("/var/lib/weave-compose")


def prepare(docker: str) -> None:
    """As root, make the directory writable for the group of Docker's socket. A host without Docker gets none."""
    socket = Path(docker.removeprefix("unix://"))
    if os.geteuid() != 0 or not (socket.is_socket() or docker.startswith("tcp://")):
        return
    try:
        HOST_DIRECTORY.mkdir(exist_ok=True)
        os.chown(HOST_DIRECTORY, 0, socket.stat().st_gid if socket.is_socket() else -1)
        HOST_DIRECTORY.chmod(0o775)
    except OSError as error:
        warn(f"cannot prepare {HOST_DIRECTORY}, which 'weave compose-up' needs: {error.strerror}")

"""Creates and locks the directory that holds this host's part of each placed project.

People copy and sync a project's directory, and a copy with the host's part would start the first host's database.
"""

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

from adapters.shared.command_line import Failure, print_stderr, warn
from adapters.tools.compose.disk_errors import check_not_read_only
from core.defaults import COMPOSE_DIRECTORY

HOST_DIRECTORY = Path(COMPOSE_DIRECTORY)
SHARED = Path("weave.yaml")
"""The other part, in the project's directory."""


def host_file(project: str) -> Path:
    """Return the path of this host's part. Compose allows no separator in a project's name."""
    return HOST_DIRECTORY / f"{project}.yaml"


def last_start_file(project: str) -> Path:
    """Return the path of the cache of `last_start.py`."""
    return HOST_DIRECTORY / f"{project}.started"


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


@contextlib.contextmanager
def locked(docker: str) -> Iterator[bool]:
    """Exclude other runs of `weave compose-up` on this host; yield whether one had to finish first. Raises: Failure."""
    check_not_read_only(HOST_DIRECTORY)
    prepare(docker)
    if not os.access(HOST_DIRECTORY, os.W_OK):
        raise Failure(f"cannot write to {HOST_DIRECTORY}: run this once with sudo, which opens it to Docker's group")
    fd, has_waited = os.open(HOST_DIRECTORY, os.O_RDONLY), False
    try:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print_stderr("waiting for another 'weave compose-up' on this host")
            fcntl.flock(fd, fcntl.LOCK_EX)
            has_waited = True
        yield has_waited
    finally:
        os.close(fd)

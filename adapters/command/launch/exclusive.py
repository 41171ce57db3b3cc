"""Lets only one command at a time start or replace the agent: `launch`, `set`, `set-password` and `upgrade`."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from adapters.shared import systemd_unit
from adapters.shared.command_line import Failure, print_stderr, protect_files
from adapters.shared.polling import polls

LOCK = "launch.lock"
WAIT_S = 120.0
"""Longer than an upgrade that waits in vain for its peers to reconnect."""
POLL_S = 0.1
OTHER = "another 'weave launch', 'set', 'set-password' or 'upgrade'"


@contextmanager
def exclusive(runtime: Path) -> Iterator[None]:
    """Hold the lock of a runtime directory. A forked child shares it, but no executed program does. Raises: Failure."""
    fd = _open(runtime)
    if fd is None:
        yield
        return
    try:
        _acquire(fd)
        yield
    finally:
        os.close(fd)


def _open(runtime: Path) -> int | None:
    """Open the lock file; return None if this command must run without it. Raises: Failure."""
    if systemd_unit.is_inside():
        # The holder may be waiting for the unit to start, and therefore for this command.
        return None
    protect_files()
    try:
        runtime.mkdir(parents=True, exist_ok=True, mode=0o700)
        return os.open(runtime / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        if os.geteuid() != 0:
            # `weave launch` validates its options before it reports that it needs root.
            return None
        raise Failure(f"cannot create {runtime / LOCK}: {error.strerror or error}") from error


def _acquire(fd: int) -> None:
    for number in polls(WAIT_S, POLL_S):
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if number == 0:
                print_stderr(f"weave: waiting for {OTHER} to finish ...")
        else:
            return
    raise Failure(f"{OTHER} is still running after {WAIT_S:.0f} s; nothing was changed, so try again later")

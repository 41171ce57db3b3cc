"""Emulates systemd's socket activation (`docker.socket`): starts a daemon when a client connects to the socket.

It runs as a separate process, `systemd systemd_socket.py SOCKET PROGRAM WORDS…`, where `systemd` is a renamed copy of
the Python interpreter. The program inherits the socket as in sd_listen_fds(3). SIGTERM stops both processes.
"""

import os
import select
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from adapters.shared.pidfd import pidfd_open
from adapters.tools.lab.hosts import Lab

FIRST_FD = 3
STARTED = "the stand-in starts the daemon"


class Activated:
    """A daemon that is started by the emulated socket activation."""

    def __init__(self, log: Path, pid_file: Path) -> None:
        self._log = log
        self._pid_file = pid_file

    def starts(self) -> int:
        """Return how many times the daemon has been started."""
        return self._log.read_text(errors="replace").count(STARTED)

    def stop(self) -> None:
        """Stop the daemon as `systemctl stop docker` does, and wait for it to exit."""
        pid = int(self._pid_file.read_text())
        fd = pidfd_open(pid)
        os.kill(pid, signal.SIGTERM)
        select.select([fd], [], [])
        os.close(fd)


@contextmanager
def socket_activated(lab: Lab, host: str, daemon: Sequence[str], path: str, directory: Path) -> Iterator[Activated]:
    """Listen on a daemon's socket on its behalf. The command `daemon` must write a `pid` file next to the socket."""
    python = directory / "systemd"
    shutil.copy(Path(sys.executable).resolve(), python)
    program = [arg.replace(f"unix://{path}", "fd://") for arg in daemon]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
    log = directory / "systemd.log"
    with log.open("w") as output:
        command = lab.command(host, str(python), __file__, path, *program)
        process = subprocess.Popen(command, stdout=output, stderr=output, env=environment)
    try:
        while not Path(path).exists():
            assert process.poll() is None, log.read_text()
        yield Activated(log, Path(path).with_name("pid"))
    finally:
        process.terminate()
        process.wait()


def main() -> None:
    """Listen on the socket and start the program on demand, until SIGTERM."""
    path, *program = sys.argv[1:]
    listener = socket.socket(socket.AF_UNIX)
    os.dup2(listener.fileno(), FIRST_FD)
    listener.bind(path)
    listener.listen(128)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        while True:
            select.select([listener], [], [])
            print(STARTED, flush=True)
            # With `exec`, the program keeps the shell's PID, so LISTEN_PID matches.
            script = 'LISTEN_FDS=1 LISTEN_PID=$$ exec "$0" "$@"'
            with subprocess.Popen(("sh", "-c", script, *program), pass_fds=(FIRST_FD,)) as child:
                try:
                    child.wait()
                finally:
                    child.terminate()
    finally:
        Path(path).unlink(missing_ok=True)


if __name__ == "__main__":
    main()

"""Starts the sleeve's worker: `python -m datapath.sleeve TAP HOST PORT DIRECTORY`.

The agent starts this process, with the control socket as standard input. The worker outlives its agent, and the next
worker finds it in the directory.

Secrets never appear on the command line, in the environment or in a core file.
"""

from __future__ import annotations

import contextlib
import os
import resource
import signal
import socket
import sys
from pathlib import Path

from datapath.sleeve.aead import is_aegis_fast
from datapath.sleeve.control import Failed, Place, encode
from datapath.sleeve.privileges import disable_core_dumps, drop_privileges
from datapath.sleeve.worker import Worker

NICENESS = -11
"""Frames should not wait for other processes, just as they do not where the kernel forwards them. On a host whose
processors were all busy, this made TCP 1.7 times as fast."""
AUTOGROUP = Path("/proc/self/autogroup")
"""Some kernels share processor time between sessions instead of processes. There the niceness must be set in this file
(sched(7)). It applies to the whole session, so the agent gives this process one of its own."""


def main() -> int:
    """Return the exit status."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    disable_core_dumps()
    # Ignore interrupts from the terminal: the agent handles them, and closes the socket.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    _raise_priority()
    tap, host, port, directory = sys.argv[1:]
    return _serve(socket.socket(fileno=sys.stdin.fileno()), Place(tap, host, int(port)), directory)


def _serve(control: socket.socket, config: Place, directory: str) -> int:
    """Run a worker; return the exit status."""
    what = f"{config.tap}, UDP {config.host}:{config.port}"
    try:
        # The answer is cached. Later no file may be readable: the root folder of a Docker plugin is closed to others.
        is_aegis_fast()
        worker = Worker(control, config, directory)
        what = "the agent needs the capabilities SETUID and SETGID so that the sleeve can drop root privileges"
        drop_privileges(config.port)
        what = config.tap
        worker.run()
    except OSError as error:
        with contextlib.suppress(OSError):
            control.send(encode(Failed(f"{what}: {os.strerror(error.errno or 0)}")))
        return 1
    return 0


def _raise_priority() -> None:
    """Raise this process's priority if that is permitted."""
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
    with contextlib.suppress(OSError):
        AUTOGROUP.write_text(str(NICENESS))


if __name__ == "__main__":
    sys.exit(main())

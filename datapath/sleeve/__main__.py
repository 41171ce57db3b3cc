"""The entry point of the worker process for the sleeve, the userspace tunnel that is used where VXLAN cannot be.

    python -m datapath.sleeve TAP HOST PORT DIRECTORY

The agent starts it with the control socket as standard input. The worker outlives its agent, and the next worker finds
it through a socket in DIRECTORY.

Secrets never appear on the command line, in the environment or in a core dump.
"""

import contextlib
import os
import resource
import signal
import socket
import sys
from pathlib import Path

from datapath.sleeve.aead import is_aegis_fast
from datapath.sleeve.control import PACKET_MAX, Failed, Place, encode
from datapath.sleeve.privileges import disable_core_dumps, drop_privileges
from datapath.sleeve.worker import Worker

NICENESS = -11
"""Like kernel forwarding, the sleeve should not have to wait for other processes. On a host with all CPUs busy, this
priority made TCP 1.7 times as fast."""
AUTOGROUP = Path("/proc/self/autogroup")
"""With autogroup scheduling, CPU time is shared between sessions rather than processes, and the nice value must be set
in this file (sched(7)). It applies to the whole session, so the agent starts this process in its own."""


def main() -> int:
    """Return the exit status."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    disable_core_dumps()
    # Ignore interrupts from the terminal: the agent handles them, and closes the socket.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    _raise_priority()
    control = socket.socket(fileno=sys.stdin.fileno())
    # A worker that was started ahead of time receives its arguments in the first packet.
    arguments = sys.argv[1:] or control.recv(PACKET_MAX).decode().split("\0")
    if arguments == [""]:
        return 0
    tap, host, port, directory = arguments
    return _serve(control, Place(tap, host, int(port)), directory)


def _serve(control: socket.socket, config: Place, directory: str) -> int:
    """Run a worker; return the exit status."""
    context = f"{config.tap}, UDP {config.host}:{config.port}"
    try:
        # Cache the result now. /proc may be unreadable later, because only root can enter a Docker plugin's root
        # directory.
        is_aegis_fast()
        worker = Worker(control, config, directory)
        context = "the agent needs the capabilities SETUID and SETGID so that the sleeve can drop root privileges"
        drop_privileges(config.port)
        context = config.tap
        worker.run()
    except OSError as error:
        with contextlib.suppress(OSError):
            control.send(encode(Failed(f"{context}: {os.strerror(error.errno or 0)}")))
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

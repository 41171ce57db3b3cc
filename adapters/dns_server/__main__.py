"""Entry point of the DNS server: `python -m adapters.dns_server OPTIONS [SETUP]`.

`adapters/agent/dns/process.py` runs this command, with the connection to the agent as standard input. With SETUP, the
parameters of its control socket (`adapters/shared/children/control_socket.py`), the process outlives the agent. Without
SETUP, as in tests, the process exits when the connection is closed.
"""

import contextlib
import encodings.idna  # noqa: F401  # sockets load it late, when this process may no longer read Python's files
import gc
import os
import resource
import signal
import sys

from adapters.dns_server.tcp_server import CLIENTS_MAX
from adapters.dns_server.upstream import IN_FLIGHT_MAX
from adapters.dns_server.worker import Worker
from adapters.shared.children.control_socket import connection_of_parent, setup_of
from adapters.shared.children.privileges import become_nobody
from adapters.shared.dns.relay import RELAYS_MAX, SOCKETS_PER_RELAY
from adapters.shared.options.dns import options_of

FILES = CLIENTS_MAX + IN_FLIGHT_MAX + 2 * RELAYS_MAX * SOCKETS_PER_RELAY + 256
"""The open file limit. If the hard limit is lower, idle TCP clients are disconnected earlier."""
COLLECT_AFTER = 10_000
"""The garbage collector's generation 0 threshold. It exceeds the size of the response cache, so that queries alone
cause no collection: a full one over half a million records takes most of a second."""


def main() -> int:
    """Run the worker; return the exit status."""
    # Ctrl-C in a terminal reaches this process, too, but only the agent must handle it.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    with contextlib.suppress(PermissionError):
        # This fails if the process already leads a session, because the agent has started it so.
        os.setsid()
    gc.set_threshold(COLLECT_AFTER)
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(OSError, ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (FILES if hard_limit < 0 else min(FILES, hard_limit), hard_limit))
    setup = setup_of(sys.argv[2]) if len(sys.argv) > 2 else None
    worker = Worker(connection_of_parent(), options_of(sys.argv[1]), setup)
    become_nobody("the DNS server")
    worker.run()
    return 0


if __name__ == "__main__":
    sys.exit(main())

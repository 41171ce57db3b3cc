"""Reports that a command is waiting for Docker.

A daemon that hangs keeps its socket open, so a request to it neither fails nor ends. Every command sends its requests
inside `announced`, and so none of them appears to hang itself.
"""

import contextlib
import functools
import threading
from collections.abc import Iterator

from adapters.shared.command_line import print_stderr

QUERY_S = 3.0
"""How long a query may take unannounced. Optional lookups, such as those of shell completion, give up earlier."""
CHANGE_S = 15.0
"""The same for a request that changes something. Stopping a container may take 10 s."""


@contextlib.contextmanager
def announced(daemon: str, method: str, limit_s: float | None) -> Iterator[None]:
    """Print a notice if the enclosed request is slow. `limit_s` is its timeout, if it has one."""
    delay_s = QUERY_S if method in ("GET", "HEAD") else CHANGE_S
    timer = threading.Timer(delay_s, _announce, (daemon,))
    if limit_s is None or limit_s > delay_s:
        timer.start()
    try:
        yield
    finally:
        timer.cancel()


@functools.cache
def _announce(daemon: str) -> None:
    """The cache limits this to one notice for each command."""
    print_stderr(f"weave: waiting for Docker at {daemon} to respond ...")

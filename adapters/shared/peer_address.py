"""Parses peer addresses of the form `host[:port]`, and checks that their host names resolve."""

import socket
import threading
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

from core.defaults import PORT
from core.types import host_port_of

LOOKUP_TIMEOUT_S = 2.0
"""The total timeout for all lookups. An unresponsive resolver would take much longer to fail."""


def parse_target(target: str, default_port: int = PORT) -> tuple[str, int]:
    """Split `host[:port]`, with IPv6 as in `host_port_of`. Raises: ValueError with the same message as Weave Net."""
    address = host_port_of(target, default_port)
    return address.host, address.port


class Lookup(NamedTuple):
    """The result for one peer."""

    addresses: tuple[str, ...] = ()
    error: str = ""


def start_lookups(targets: Iterable[str]) -> Callable[[], dict[str, Lookup]]:
    """Start resolving peers in parallel. Return a function that waits and returns the results."""
    results = dict.fromkeys(targets, Lookup(error="the DNS lookup timed out"))

    def look_up(target: str) -> None:
        try:
            found = socket.getaddrinfo(*parse_target(target), type=socket.SOCK_STREAM)
            results[target] = Lookup(tuple(str(address[0]) for *_, address in found))
        except UnicodeError:
            results[target] = Lookup(error="invalid host name")
        except (OSError, ValueError) as error:
            results[target] = Lookup(error=getattr(error, "strerror", None) or str(error))

    # Daemon threads, so that a pending lookup does not keep the process from exiting.
    threads = [threading.Thread(target=look_up, args=(target,), daemon=True) for target in results]
    for thread in threads:
        thread.start()

    def wait() -> dict[str, Lookup]:
        end_s = time.monotonic() + LOOKUP_TIMEOUT_S
        for thread in threads:
            thread.join(max(0.0, end_s - time.monotonic()))
        return dict(results)

    return wait

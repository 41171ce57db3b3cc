"""Parses peer addresses of the form `host[:port]`, and checks that their host names resolve."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Iterable

from core.defaults import PORT
from core.types import host_port_of

LOOKUP_TIMEOUT_S = 2.0
"""The total timeout for all lookups. An unresponsive resolver would take much longer to fail."""


def parse_target(target: str, default_port: int = PORT) -> tuple[str, int]:
    """Split `host[:port]`, with IPv6 as in `host_port_of`. Raises: ValueError with the same message as Weave Net."""
    address = host_port_of(target, default_port)
    return address.host, address.port


def start_lookups(targets: Iterable[str]) -> Callable[[], dict[str, str]]:
    """Start resolving peers in parallel. Return a function that waits and returns the failures, with their reasons."""
    errors = dict.fromkeys(targets, "the DNS lookup timed out")

    def look_up(target: str) -> None:
        try:
            host, port = parse_target(target)
            socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
            errors[target] = ""
        except UnicodeError:
            errors[target] = "invalid host name"
        except (OSError, ValueError) as error:
            errors[target] = getattr(error, "strerror", None) or str(error)

    # Daemon threads, so that a pending lookup does not keep the process from exiting.
    threads = [threading.Thread(target=look_up, args=(target,), daemon=True) for target in errors]
    for thread in threads:
        thread.start()

    def failures() -> dict[str, str]:
        end_s = time.monotonic() + LOOKUP_TIMEOUT_S
        for thread in threads:
            thread.join(max(0.0, end_s - time.monotonic()))
        return {target: why for target, why in tuple(errors.items()) if why}

    return failures

"""Keeps a pool of unbound UDP sockets for the unprivileged process of the sleeve (the userspace transport).

The process needs a new socket whenever it connects to another host, but only sockets created by root can share its port
and have large buffers. It therefore fills the pool before it drops privileges, and the agent replenishes the pool. If
the pool is empty while no agent is running, existing sockets keep working and new connections wait.
"""

import errno
import socket
from collections.abc import Callable

from datapath.sleeve.control import Spare
from datapath.sleeve.sockets import family_of, unbound_socket

POOL_SIZE = 16
"""The number of sockets per IP version. If more are needed at once, the worker waits for the agent to send them."""


class SpareSockets:
    """The pool of unbound sockets, by address family."""

    def __init__(self, send_to_agent: Callable[[Spare], object]) -> None:
        """Fill the pool; `send_to_agent` sends a message to the agent. Raises: OSError."""
        self._send_to_agent = send_to_agent
        self._pool: dict[int, list[socket.socket]] = {}
        for family in (socket.AF_INET, socket.AF_INET6):
            try:
                self._pool[family] = [unbound_socket(family) for _ in range(POOL_SIZE)]
            except OSError as error:
                if error.errno != errno.EAFNOSUPPORT:
                    raise

    def take(self, host: str) -> socket.socket | None:
        """Return a socket that can be connected to an address; None if there is none now."""
        pool = self._pool.get(family_of(host))
        return pool.pop() if pool else None

    def replenish(self) -> None:
        """Request one socket for each family whose pool is not full. Call this after each response, and
        periodically."""
        for family, pool in self._pool.items():
            if len(pool) < POOL_SIZE:
                self._send_to_agent(Spare(is_ipv6=family == socket.AF_INET6))

    def add(self, fd: int) -> None:
        """Keep a socket that the agent has sent, if it is still needed."""
        unbound = socket.socket(fileno=fd)
        unbound.setblocking(False)
        if len(self._pool[unbound.family]) < POOL_SIZE:
            self._pool[unbound.family].append(unbound)
        else:
            unbound.close()

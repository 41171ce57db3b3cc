"""The worker's stock of unbound UDP sockets, one of which it needs whenever it connects to a neighbour.

Only sockets that root has made can share the sleeve's port and have large buffers. So the worker makes the first ones
before it gives up root's rights, and the agent replaces those that were used. A worker that has neither an agent nor a
stock goes on with the connected sockets that it has.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable

from datapath.sleeve.control import Spare
from datapath.sleeve.sockets import family_of, unbound_socket

POOL_SIZE = 16
"""Sockets for each IP version. If more are needed at once, the others wait for the agent's answer."""


class SpareSockets:
    """The stock."""

    def __init__(self, ask: Callable[[Spare], object]) -> None:
        """Fill it; `ask` sends a message to the agent. Raises: OSError."""
        self._ask = ask
        self._stock: dict[int, list[socket.socket]] = {}
        for family in (socket.AF_INET, socket.AF_INET6):
            try:
                self._stock[family] = [unbound_socket(family) for _ in range(POOL_SIZE)]
            except OSError as error:
                if error.errno != errno.EAFNOSUPPORT:
                    raise

    def take(self, host: str) -> socket.socket | None:
        """Return a socket that can be connected to an address; None if there is none now."""
        stock = self._stock.get(family_of(host))
        return stock.pop() if stock else None

    def replenish(self) -> None:
        """Ask for one socket of each kind that is short. Call this after each answer, and from time to time."""
        for family, stock in self._stock.items():
            if len(stock) < POOL_SIZE:
                self._ask(Spare(is_ipv6=family == socket.AF_INET6))

    def add(self, fd: int) -> None:
        """Keep a socket that the agent has sent, if it is still needed."""
        unbound = socket.socket(fileno=fd)
        unbound.setblocking(False)
        if len(self._stock[unbound.family]) < POOL_SIZE:
            self._stock[unbound.family].append(unbound)
        else:
            unbound.close()

"""TCP connections whose two ends both belong to the test, so that either end can speak first."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from tests.chaos.probes import Namespace

MESSAGE = bytes(200)


class Route:
    """A client, a server, and the address at which the client reaches it. All methods raise OSError."""

    def __init__(self, stack: ExitStack, client: Namespace, server: Namespace, address: tuple[str, int]) -> None:
        self._client, self._address = client, address
        self._listener = stack.enter_context(server.open_socket(socket.SOCK_STREAM))
        self._listener.bind(("", address[1]))
        self._listener.listen()

    @contextmanager
    def connection(self) -> Iterator[tuple[socket.socket, socket.socket]]:
        """Connect, exchange a request and a response, and yield the client's and the server's end."""
        with self._client.open_socket(socket.SOCK_STREAM) as client:
            client.connect(self._address)
            with self._listener.accept()[0] as server:
                server.settimeout(client.gettimeout())
                exchange(client, server)
                yield client, server

    def request(self) -> None:
        """Make a short connection."""
        with self.connection():
            return


def exchange(first: socket.socket, second: socket.socket) -> None:
    """Send a message from one end of a connection to the other, and back. Raises: OSError."""
    for sender, receiver in ((first, second), (second, first)):
        sender.sendall(MESSAGE)
        if receiver.recv(len(MESSAGE)) != MESSAGE:
            raise ConnectionError("the connection was closed")

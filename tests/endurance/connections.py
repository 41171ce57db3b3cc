"""TCP connections whose two ends both belong to the test, so that either end can speak first."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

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
            with self._accept(client) as server:
                exchange(client, server)
                yield client, server

    def request(self) -> None:
        """Make a short connection."""
        with self.connection():
            return

    def _accept(self, client: socket.socket) -> socket.socket:
        """Return the server's end of this client's connection. If that was lost, waiting for it times out.

        A health check resets its connection before the handshake ends, but on a busy machine it can be too late.
        """
        greeting = repr(client.getsockname()).encode()
        client.sendall(greeting)
        while True:
            server = self._listener.accept()[0]
            server.settimeout(client.gettimeout())
            with suppress(ConnectionResetError):
                if server.recv(len(greeting)) == greeting:
                    return server
            server.close()


def exchange(first: socket.socket, second: socket.socket) -> None:
    """Send a message from one end of a connection to the other, and back. Raises: OSError."""
    for sender, receiver in ((first, second), (second, first)):
        sender.sendall(MESSAGE)
        if receiver.recv(len(MESSAGE)) != MESSAGE:
            raise ConnectionError("the connection was closed")

"""Opens direct and translated connections from one source port to one server, for the tests of `bpf/port_clash.h`."""

import contextlib
import itertools
import os
import socket
from concurrent.futures import ThreadPoolExecutor

from datapath.netns import run_in
from tests.kernel.datapath_world import Namespace

DIRECT, SERVICE = WAYS = ("direct", "service")
SERVER_PORT, WAIT_S = 7000, 20
PORTS = itertools.count(40_000, 2)
"""Source ports that no earlier test has used."""
Connection = tuple[socket.socket, socket.socket]
"""The sockets of the client and of the server."""


class Pair:
    """A client with one source port, and a server. `addresses` has the server's own and its service's, by way."""

    def __init__(self, stack: contextlib.ExitStack, client: Namespace, server: Namespace, *addresses: str) -> None:
        self.stack, self.client, self.server, self.port = stack, client, server, next(PORTS)
        self.addresses = dict(zip(WAYS, addresses, strict=True))
        self.family = socket.AF_INET6 if ":" in addresses[0] else socket.AF_INET
        self.listener = self.bound(server, socket.SOCK_STREAM, SERVER_PORT)
        self.listener.listen()

    def bound(self, namespace: Namespace, kind: int, port: int) -> socket.socket:
        sock = self.stack.enter_context(run_in(namespace.path, lambda: socket.socket(self.family, kind)))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.settimeout(WAIT_S)
        sock.bind(("", port))
        return sock

    def connect(self, way: str, port: int = 0) -> Connection:
        client = self.bound(self.client, socket.SOCK_STREAM, port or self.port)
        client.connect((self.addresses[way], SERVER_PORT))
        server = self.stack.enter_context(self.listener.accept()[0])
        server.settimeout(WAIT_S)
        return client, server

    def kept_ports(self, ways: tuple[str, ...]) -> list[bool]:
        """Connect in each way and exchange data; return for each connection whether the server sees its own port."""
        connections = [self.connect(way) for way in ways]
        for connection in connections:
            transfer(*connection)
        return [server.getpeername()[1] == self.port for _, server in connections]


def transfer(client: socket.socket, server: socket.socket, size: int = 1) -> None:
    """Send data both ways. The server speaks first, because only then must the host remember the connection."""
    for sender, receiver in ((server, client), (client, server)):
        data = os.urandom(size)
        with ThreadPoolExecutor(1) as pool, receiver.makefile("rb") as stream:
            pool.submit(sender.sendall, data)
            assert stream.read(size) == data


def close(first: socket.socket, second: socket.socket) -> None:
    """Close a connection with FINs, which leaves `first` in TIME-WAIT."""
    for closing, other in ((first, second), (second, first)):
        closing.shutdown(socket.SHUT_WR)
        assert other.recv(1) == b""
    first.close()
    second.close()

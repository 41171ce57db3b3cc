"""A test network for `weave service`, with real agents.

It has three connected hosts, a separate overlay that uses the same addresses, and two external machines.
"""

import contextlib
import socket
import socketserver
import threading
from collections import Counter

from datapath.netns import run_in
from tests.kernel.edge_world import World as EdgeWorld
from tests.support.labs import NO_AGENT, HostTable, consensus, lab_file
from tests.support.waiting import eventually_equal

WAIT_S = 1.0
"""How long to wait for a response. An allowed connection gets one within a millisecond."""
CONNECTIONS = 24
"""With this many connections, one of two endpoints gets none in about one of eight million runs."""


def lab_text(name: str) -> str:
    """Return the lab file. `out` is linked to A and B, `far` to B and C, and D, which is no peer of theirs, to C."""
    hosts: dict[str, HostTable] = {
        "A": {"peers": ["B"], "launch": consensus(3)},
        "B": {"peers": ["A", "C"], "launch": consensus(3)},
        "C": {"peers": ["B"], "launch": consensus(3)},
        "D": {"peers": [], "launch": consensus(1)},
        "out": NO_AGENT,
        "far": NO_AGENT,
    }
    links = ("AB", "BC", ("A", "out"), ("B", "out"), ("B", "far"), ("C", "far"), "CD")
    return lab_file(
        name, hosts, launch=("--resolv-conf", "/dev/null"), links=links, attached=("A.a1", "B.b1", "C.c1", "D.d1")
    )


class World(EdgeWorld):
    """The lab, with helpers that run servers and connect to them."""

    def serve(self, location: str, port: int, address: str = "") -> contextlib.ExitStack:
        """Run a server that responds to each line with the name of `location`, until the returned stack is closed."""
        server = run_in(self.path(location), lambda: _Server((address, port), _Handler))
        server.location = location
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True).start()
        stack = contextlib.ExitStack()
        stack.callback(server.server_close)
        stack.callback(server.shutdown)
        return stack

    def open(self, location: str, address: str, port: int) -> socket.socket:
        """Return a connection. Raises: OSError."""
        return run_in(self.path(location), lambda: socket.create_connection((address, port), WAIT_S))

    def query(self, location: str, address: str, port: int) -> str:
        """Return the name of the server that responds at an address, or "" if none does."""
        try:
            with self.open(location, address, port) as sock:
                return exchange(sock)
        except OSError:
            return ""

    def is_served_by(self, servers: tuple[str, ...], location: str, address: str, port: int) -> bool:
        """Return whether `CONNECTIONS` connections all succeed, and reach each of `servers` and no other server."""
        responders = {}
        for _ in range(CONNECTIONS):
            responder = self.query(location, address, port)
            if responder not in servers:
                return False
            responders[responder] = True
        return len(responders) == len(servers)

    def wait_until_served_by(self, servers: tuple[str, ...], location: str, address: str, port: int) -> None:
        """Wait until `is_served_by` holds."""
        eventually_equal(lambda: self.is_served_by(servers, location, address, port), True)


class Poller:
    """Connects 100 times per second for the duration of the block, and counts which server responds."""

    def __init__(self, world: World, location: str, address: str, port: int) -> None:
        self.responses: Counter[str] = Counter()
        """The number of responses per server. Failures are counted under ""."""
        self._query = lambda: world.query(location, address, port)
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Poller:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stopped.wait(0.01):
            self.responses[self._query()] += 1


def exchange(sock: socket.socket) -> str:
    """Send a request on a connection, and return the name of the server. Raises: OSError."""
    sock.sendall(b"who?\n")
    return sock.recv(100).decode().strip()


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = 128
    location = ""


class _Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        assert isinstance(self.server, _Server)
        with contextlib.suppress(ConnectionError):
            while self.rfile.readline():
                self.wfile.write(f"{self.server.location}\n".encode())

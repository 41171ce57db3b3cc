"""A test network for `weave service`, with real agents.

It has three connected hosts, a separate overlay that uses the same addresses, and two external machines.
"""

from __future__ import annotations

import contextlib
import socket
import socketserver
import threading
import time
from collections import Counter

from datapath.netns import run_in
from tests.kernel.edge_world import World as Edges
from tests.support.labs import NO_AGENT, HostTable, consensus, lab_file
from tests.support.waiting import eventually_equal

WAIT_S = 1.0
"""Who is let through answers within a millisecond."""
CONNECTIONS = 24
"""Of so many, one of two endpoints gets none once in eight million runs."""


def text(name: str) -> str:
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


class World(Edges):
    """The lab, its servers, and who reaches them."""

    def serve(self, place: str, port: int, address: str = "") -> contextlib.ExitStack:
        """Let a place answer each line with its name until the stack is closed; then connections end, too."""
        server = run_in(self.path(place), lambda: _Server((address, port), _Answer))
        server.place = place
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True).start()
        stack = contextlib.ExitStack()
        stack.callback(server.server_close)
        stack.callback(server.shutdown)
        return stack

    def open(self, place: str, address: str, port: int) -> socket.socket:
        """Return a connection. Raises: OSError."""
        return run_in(self.path(place), lambda: socket.create_connection((address, port), WAIT_S))

    def ask(self, place: str, address: str, port: int) -> str:
        """Return who answers at an address; empty when nobody does."""
        try:
            with self.open(place, address, port) as talk:
                return said(talk)
        except OSError:
            return ""

    def is_served_by(self, places: tuple[str, ...], place: str, address: str, port: int) -> bool:
        """Say whether each of these answers to some of `CONNECTIONS` connections, and nobody else to any."""
        found = {}
        for _ in range(CONNECTIONS):
            answer = self.ask(place, address, port)
            if answer not in places:
                return False
            found[answer] = True
        return len(found) == len(places)

    def seconds_until(self, places: tuple[str, ...], place: str, address: str, port: int) -> float:
        """Return how long it takes until it is served so."""
        begin = time.monotonic()
        eventually_equal(lambda: self.is_served_by(places, place, address, port), True)
        return time.monotonic() - begin


class Asking:
    """Asks a hundred times a second who answers, for as long as the block lasts."""

    def __init__(self, world: World, place: str, address: str, port: int) -> None:
        self.answers: Counter[str] = Counter()
        """How often who has answered; nobody is empty."""
        self._ask = lambda: world.ask(place, address, port)
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Asking:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._is_over.wait(0.01):
            self.answers[self._ask()] += 1


def said(talk: socket.socket) -> str:
    """Ask on a connection who answers. Raises: OSError."""
    talk.sendall(b"who?\n")
    return talk.recv(100).decode().strip()


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = 128
    place = ""


class _Answer(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        assert isinstance(self.server, _Server)
        with contextlib.suppress(ConnectionError):
            while self.rfile.readline():
                self.wfile.write(f"{self.server.place}\n".encode())

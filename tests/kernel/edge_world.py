"""A test network for `weave expose`: three real agents in a line, and an external machine linked to two of them."""

import contextlib
import socket
import subprocess

from adapters.tools.lab.hosts import Lab
from datapath.netns import run_in
from tests.support.labs import NO_AGENT, consensus, lab_file
from tests.support.timeouts import TIMEOUT_S

RESPONSE_TIMEOUT_S = 0.6
"""How long to wait for a response. Traffic that is allowed takes about a millisecond."""


def lab_text(name: str) -> str:
    """Return the lab file. B's containers see their clients' own addresses."""
    return lab_file(
        name,
        {
            "A": {"peers": ["B"]},
            "B": {"peers": ["A", "C"], "launch": ["--no-masq-local"]},
            "C": {"peers": ["B"]},
            "out": NO_AGENT,
        },
        launch=("--resolv-conf", "/dev/null", *consensus(3)),
        links=("AB", "BC", ("A", "out"), ("B", "out")),
        attached=("A.a1", "B.b1", "C.c1"),
    )


class World:
    """A lab, with helpers that run commands and test connectivity in it."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab

    def run(self, location: str, *args: str) -> str:
        """Run a command that must succeed, and return its stdout."""
        result = self.try_to(location, *args)
        assert result.returncode == 0, f"{location}: {' '.join(args)}: {result.stderr}{result.stdout}"
        return result.stdout

    def try_to(self, location: str, *args: str) -> subprocess.CompletedProcess[str]:
        """Run a command that may fail, and return its result."""
        return self.lab.run(location, *args, timeout_s=TIMEOUT_S)

    def weave(self, host: str, *args: str) -> str:
        """Run a `weave` command that must succeed, and return its stdout."""
        return self.run(host, "weave", *args).strip()

    def address(self, location: str, device: str = "ethwe") -> str:
        """Return the first IPv4 address of a device."""
        return self.run(location, "ip", "-4", "-o", "addr", "show", device).split()[3].partition("/")[0]

    def path(self, location: str) -> str:
        """Return the path of a namespace."""
        host, _, container = location.partition(".")
        return str(self.lab.namespace(host, container or None).path)

    def observed_source(self, client: str, server: str, address: str, *, via: str = "") -> str:
        """Connect to a server, and return the source address that it sees, or "" if the connection fails."""
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        listener = run_in(self.path(server), lambda: socket.create_server((via or address, 0), family=family))
        with listener:
            port = listener.getsockname()[1]
            try:
                sock = run_in(self.path(client), lambda: socket.create_connection((address, port), RESPONSE_TIMEOUT_S))
            except OSError:
                return ""
            with sock:
                listener.settimeout(RESPONSE_TIMEOUT_S)
                accepted, peer = listener.accept()
                with accepted:
                    accepted.sendall(b"hello")
                    assert sock.recv(5) == b"hello"
        return str(peer[0])

    def has_nat_table(self, host: str) -> bool:
        """Return whether a host has the `weave-edge` NAT table."""
        return "table inet weave-edge" in self.run(host, "nft", "list", "tables")

    def route(self, location: str, *args: str) -> contextlib.ExitStack:
        """Set a route until the stack is closed."""
        stack = contextlib.ExitStack()
        self.run(location, "ip", "route", "replace", *args)
        stack.callback(lambda: self.try_to(location, "ip", "route", "del", *args))
        return stack

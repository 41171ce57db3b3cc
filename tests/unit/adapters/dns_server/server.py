"""Runs the real DNS server process on loopback, with records supplied by the test instead of an agent."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from dnslib import DNSRecord

from adapters.agent.dns.process import encode_effect
from adapters.shared.dns.control import packed, send_sockets
from adapters.shared.dns.resolv_conf import ResolvConf
from adapters.shared.dns.sockets import open_sockets, socket_names
from adapters.shared.options.dns import ServerOptions
from core.dns.answer_types import HostAnswer, NameAnswers
from core.effects import ServeNames
from core.types import address_of
from tests.support.timeouts import UNIT_TIMEOUT_S

ROOT = Path(__file__).parents[4]


@dataclass(slots=True)
class Server:
    """A running DNS server process."""

    host: str
    port: int
    pid: int
    control: socket.socket

    def serve(self, *names: NameAnswers, is_full_sync: bool = False) -> None:
        """Send records to the server. They are applied asynchronously, so the next query may not see them yet."""
        for message in encode_effect(ServeNames(tuple(names), is_full_sync)):
            self.control.sendall(message)

    def query_udp(self, query: bytes, *, timeout_s: float = UNIT_TIMEOUT_S) -> bytes:
        """Send a UDP query from a new socket and return the response."""
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(timeout_s)
            client.connect((self.host, self.port))
            client.send(query)
            return client.recv(65_535)

    def connect(self) -> socket.socket:
        """Return a TCP connection."""
        return socket.create_connection((self.host, self.port), UNIT_TIMEOUT_S)

    def wait_for(self, name: str) -> None:
        """Wait until a query for the name returns NOERROR."""
        query = DNSRecord.question(name, "ANY").pack()
        deadline = time.monotonic() + UNIT_TIMEOUT_S
        while self.query_udp(query)[3] & 0x0F:
            assert time.monotonic() < deadline, f"{name} is not answered"


def host_answers(name: str, addresses: Sequence[str], *, ttl_s: int = 1, rank: int = 0) -> NameAnswers:
    """Return the records of a name with these addresses."""
    hosts = tuple(HostAnswer(name, address_of(address), ttl_s, rank) for address in addresses)
    return NameAnswers(name.lower(), hosts)


def query_tcp(connection: socket.socket, *queries: bytes) -> list[bytes]:
    """Pipeline the queries on one connection and return the responses in order of arrival."""
    connection.sendall(b"".join(len(query).to_bytes(2) + query for query in queries))
    responses = []
    for _ in queries:
        size = int.from_bytes(_exactly(connection, 2))
        responses.append(_exactly(connection, size))
    return responses


@contextmanager
def running(
    resolv_conf: str = os.devnull, *, host: str = "127.0.0.1", port: int = 0, timeout_ms: int = 5_000
) -> Iterator[Server]:
    """Run a DNS server process, by default on a free port."""
    options = ServerOptions(host=host, port=port or free_port(host), resolv_conf=resolv_conf, timeout_ms=timeout_ms)
    control, child_end = socket.socketpair()
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    command = (sys.executable, "-m", "adapters.dns_server", options.to_text())
    process = subprocess.Popen(command, stdin=child_end.fileno(), env=environment)
    child_end.close()
    try:
        address = (host, options.port)
        control.sendall(packed(["upstreams", ResolvConf(resolv_conf).servers(0, [address])]))
        send_sockets(control, dict(zip(socket_names(address), open_sockets(address), strict=True)))
        assert control.recv(65_536), "the DNS server process has exited"
        yield Server(host, options.port, process.pid, control)
        assert process.poll() is None, "the DNS server process has exited"
    finally:
        control.close()
        assert process.wait(UNIT_TIMEOUT_S) == 0


def free_port(host: str) -> int:
    """Return a port that is free for both UDP and TCP. In rare cases, another process binds it first."""
    while True:
        with socket.socket() as tcp, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            tcp.bind((host, 0))
            port: int = tcp.getsockname()[1]
            try:
                udp.bind((host, port))
            except OSError:
                continue
            return port


def _exactly(connection: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        chunk = connection.recv(size - len(data))
        assert chunk, "the connection was closed"
        data += chunk
    return data

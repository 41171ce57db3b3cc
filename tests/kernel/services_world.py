"""A test network for port forwarding: two hosts with containers, and two external machines linked to the first."""

from __future__ import annotations

import contextlib
import socket
import socketserver
import struct
import threading
from collections.abc import Iterator

from core.kernel.nat_objects import BridgeAddress, Listener, NatRules, Services
from core.kernel.objects import Done, KernelObject, Unchanged, Verb
from core.kernel.plan import plan
from datapath.netns import run_in
from tests.kernel.datapath_world import Host, Namespace, cable, endpoint, pair, sh

RANGE = "10.32.0.0/12"
GATE, GATE_SIX = "10.32.0.9", "fd00:32::9"
"""Host A's overlay addresses."""
WAIT_S = 1.0
"""How long to wait for a response. An allowed connection gets one within a millisecond."""


class World:
    """A has the containers 10.32.0.1 and 10.32.0.3, and B has 10.32.0.2. `out` and `far` have only on-link routes."""

    def __init__(self) -> None:
        self._stack = contextlib.ExitStack()
        self.a, self.b, (self.front, _) = pair()
        self.out, self.far = Host(8), Host(9)
        for place in (self.a, self.b, self.out, self.far):
            self._stack.callback(place.remove)
        self.door, self.client = cable(self.a, self.out, 2)
        self.back_door, self.server = cable(self.a, self.far, 3)
        third = Namespace()
        self.a.containers.append(third)
        self.a.create(*endpoint(third, 3, "10.32.0.3/12"))
        self.containers = {"10.32.0.1": self.a.containers[0], "10.32.0.2": self.b.containers[0], "10.32.0.3": third}
        for address, place in self.containers.items():
            six = f"fd00:32::{address[-1]}/64"
            sh("ip", "-n", place.name, "addr", "add", six, "dev", "ethwe", "nodad")
        self.edge = NatRules("weave", (), (), (), (RANGE, "fd00:32::/64"))
        self.a.create(self.edge, BridgeAddress("weave", f"{GATE}/12"), BridgeAddress("weave", f"{GATE_SIX}/64"))

    def remove(self) -> None:
        """Remove all namespaces and servers."""
        self._stack.close()

    def lead(self, *listeners: Listener) -> None:
        """Replace host A's port forwards with `listeners`."""
        order = sorted(listeners, key=lambda item: (item.protocol, item.address, item.port))
        self.services = Services(tuple(order))
        assert self.a.execute(Verb.CHANGE, self.services) in (Done(), Unchanged())

    def repair(self) -> None:
        """Reconcile the NAT and service rules, as an agent does when it finds them modified."""
        wanted: dict[tuple[str, ...], KernelObject] = {item.key: item for item in (self.edge, self.services)}
        observed = (item for item in self.a.observe() if item.key in wanted)
        for op in plan(wanted.values(), observed, may_remove=True):
            assert self.a.execute(op.verb, op.object) == Done(), op

    @contextlib.contextmanager
    def foreign(self, backend: str, *rules: str) -> Iterator[None]:
        """Add third-party rules to an iptables backend on host A for the duration of the block."""
        tool = f"iptables-{backend}"
        try:
            for words in rules:
                done = self.a.sh(tool, "-w", "5", *words.split())
                assert done.returncode == 0, f"{tool} {words}: {done.stderr}"
            yield
        finally:
            self.a.sh(tool, "-P", "FORWARD", "ACCEPT")
            for table in ("filter", "nat"):
                for words in ("-F", "-X"):
                    self.a.sh(tool, "-t", table, words)

    @contextlib.contextmanager
    def docker_container(self) -> Iterator[Namespace]:
        """Yield a namespace whose only route is to host A, through a device named `docker0` there."""
        place = Namespace()
        try:
            words = f"link add docker0 netns {self.a.name} type veth peer name eth0 netns {place.name}"
            sh("ip", *words.split())
            for name, device, address in ((self.a.name, "docker0", "172.17.0.1"), (place.name, "eth0", "172.17.0.2")):
                sh("ip", "-n", name, "addr", "add", f"{address}/16", "dev", device)
                sh("ip", "-n", name, "link", "set", device, "up")
            sh("ip", "-n", place.name, "route", "add", "default", "via", "172.17.0.1")
            yield place
        finally:
            place.remove()

    def serve(self, place: Namespace, address: str, port: int, protocol: str = "tcp") -> None:
        """Run a server that responds to each line with its own address and the client's."""
        kind = {"tcp": _Streams, "udp": _Datagrams}[protocol]
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        made = run_in(place.path, lambda: type("Server", (kind,), {"address_family": family})((address, port), _Answer))
        threading.Thread(target=made.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
        self._stack.callback(made.server_close)
        self._stack.callback(made.shutdown)

    def open(self, place: Namespace, address: str, port: int, protocol: str = "tcp") -> socket.socket:
        """Return a connected TCP or UDP socket. Raises: OSError."""
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        made = run_in(place.path, lambda: socket.socket(family, _KINDS[protocol]))
        made.settimeout(WAIT_S)
        try:
            made.connect((address, port))
        except OSError:
            made.close()
            raise
        return made

    def ask(self, place: Namespace, address: str, port: int, protocol: str = "tcp") -> tuple[str, str]:
        """Return the server's address and the source address that it sees, or empty strings for no response."""
        try:
            with self.open(place, address, port, protocol) as talk:
                return said(talk)
        except OSError:
            return ("", "")


_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


def said(talk: socket.socket, question: bytes = b"who?\n") -> tuple[str, str]:
    """Send a request on a connection, and return the server and client addresses in the response. Raises: OSError."""
    talk.sendall(question)
    answer = talk.recv(200).decode().split()
    return (answer[0], answer[1]) if answer else ("", "")


def half_open(place: Namespace, address: str, port: int, count: int) -> None:
    """Send SYNs with spoofed sources in 198.19.0.0/16, which never respond. Source: RFC 9293 §3.1, RFC 791."""
    target = socket.inet_aton(address)
    with run_in(place.path, lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)) as sender:
        for number in range(count):
            source = socket.inet_aton(f"198.19.{number % 250}.{number // 250 + 1}")
            begin = struct.pack("!HHIIBBHHH", 10_000 + number, port, number, 0, 5 << 4, 2, 64_240, 0, 0)
            words = struct.unpack("!16H", source + target + struct.pack("!HH", socket.IPPROTO_TCP, len(begin)) + begin)
            total = sum(words)
            total = (total & 0xFFFF) + (total >> 16)
            checksum = ~((total & 0xFFFF) + (total >> 16)) & 0xFFFF
            header = struct.pack("!BBHHHBBH4s4s", 0x45, 0, 40, 0, 0, 64, socket.IPPROTO_TCP, 0, source, target)
            sender.sendto(header + begin[:16] + struct.pack("!H", checksum) + begin[18:], (address, 0))


class _Answer(socketserver.StreamRequestHandler):
    """Responds to each TCP line or UDP datagram. A UDP response is at least as large as the request."""

    def setup(self) -> None:
        if isinstance(self.request, socket.socket):
            super().setup()

    def handle(self) -> None:
        answer = f"{self.server.server_address[0]} {self.client_address[0]}\n".encode()
        if not isinstance(self.request, socket.socket):
            self.request[1].sendto(answer.ljust(len(self.request[0])), self.client_address)
            return
        with contextlib.suppress(ConnectionError):
            while self.rfile.readline():
                self.wfile.write(answer)
                self.wfile.flush()

    def finish(self) -> None:
        if isinstance(self.request, socket.socket):
            super().finish()


class _Streams(socketserver.ThreadingTCPServer):
    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = 128


class _Datagrams(socketserver.UDPServer):
    allow_reuse_address = True

"""A test network for port forwarding: two hosts with containers, and two external machines linked to the first."""

import contextlib
import socket
import socketserver
import struct
import threading
from collections.abc import Iterator

from core.kernel.nat_objects import BridgeAddress, Listener, NatRules, Services
from core.kernel.objects import Done, KernelObject, Unchanged, Verb
from core.kernel.plan import plan
from datapath.firewall import stale_udp_flows
from datapath.netns import run_in
from tests.kernel.datapath_world import Host, Namespace, endpoint, link_hosts, pair, sh

RANGE = "10.32.0.0/12"
GATEWAY, GATEWAY_IPV6 = "10.32.0.9", "fd00:32::9"
"""Host A's overlay addresses."""
WAIT_S = 1.0
"""How long to wait for a response. An allowed connection gets one within a millisecond."""
DELETION_S = 60.0


class World:
    """A has the containers 10.32.0.1 and 10.32.0.3, and B has 10.32.0.2. `out` and `far` have only on-link routes."""

    def __init__(self) -> None:
        self._stack = contextlib.ExitStack()
        self.a, self.b, (self.underlay_ip, _) = pair()
        self.out, self.far = Host(8), Host(9)
        for namespace in (self.a, self.b, self.out, self.far):
            self._stack.callback(namespace.remove)
        self.ingress_ip, self.client = link_hosts(self.a, self.out, 2)
        self.egress_ip, self.server = link_hosts(self.a, self.far, 3)
        third = Namespace()
        self.a.containers.append(third)
        self.a.create(*endpoint(third, 3, "10.32.0.3/12"))
        self.containers = {"10.32.0.1": self.a.containers[0], "10.32.0.2": self.b.containers[0], "10.32.0.3": third}
        for address, namespace in self.containers.items():
            ipv6_cidr = f"fd00:32::{address[-1]}/64"
            sh("ip", "-n", namespace.name, "addr", "add", ipv6_cidr, "dev", "ethwe", "nodad")
        # As Docker or Kubernetes would. Tests remove the NAT rules, which ends weavenet's own forwarding.
        assert self.a.sh("sysctl", "-w", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1").returncode == 0
        self.nat_rules = NatRules("weave", (), (), (), (RANGE, "fd00:32::/64"))
        self.a.create(
            self.nat_rules, BridgeAddress("weave", f"{GATEWAY}/12"), BridgeAddress("weave", f"{GATEWAY_IPV6}/64")
        )

    def remove(self) -> None:
        """Remove all namespaces and servers."""
        self._stack.close()

    def set_listeners(self, *listeners: Listener) -> None:
        """Replace host A's port forwards with `listeners`."""
        order = sorted(listeners, key=lambda item: (item.protocol, item.address, item.port))
        self.services = Services(tuple(order))
        assert self.a.execute(Verb.CHANGE, self.services) in (Done(), Unchanged())
        wait_for_stale_flows()

    def repair(self) -> None:
        """Reconcile the NAT and service rules, as an agent does when it finds them modified."""
        wanted: dict[tuple[str, ...], KernelObject] = {item.key: item for item in (self.nat_rules, self.services)}
        observed = (item for item in self.a.observe() if item.key in wanted)
        for op in plan(wanted.values(), observed, may_remove=True):
            assert self.a.execute(op.verb, op.object) == Done(), op

    @contextlib.contextmanager
    def foreign_rules(self, backend: str, *rules: str) -> Iterator[None]:
        """Add third-party rules to an iptables backend on host A for the duration of the block."""
        tool = f"iptables-{backend}"
        try:
            for rule in rules:
                result = self.a.sh(tool, "-w", "5", *rule.split())
                assert result.returncode == 0, f"{tool} {rule}: {result.stderr}"
            yield
        finally:
            self.a.sh(tool, "-P", "FORWARD", "ACCEPT")
            for table in ("filter", "nat"):
                for rule in ("-F", "-X"):
                    self.a.sh(tool, "-t", table, rule)

    @contextlib.contextmanager
    def docker_container(self) -> Iterator[Namespace]:
        """Yield a namespace whose only route is to host A, through a device named `docker0` there."""
        namespace = Namespace()
        try:
            command = f"link add docker0 netns {self.a.name} type veth peer name eth0 netns {namespace.name}"
            sh("ip", *command.split())
            for name, device, address in (
                (self.a.name, "docker0", "172.17.0.1"),
                (namespace.name, "eth0", "172.17.0.2"),
            ):
                sh("ip", "-n", name, "addr", "add", f"{address}/16", "dev", device)
                sh("ip", "-n", name, "link", "set", device, "up")
            sh("ip", "-n", namespace.name, "route", "add", "default", "via", "172.17.0.1")
            yield namespace
        finally:
            namespace.remove()

    def serve(self, namespace: Namespace, address: str, port: int, protocol: str = "tcp") -> None:
        """Run a server that responds to each line with its own address and the client's."""
        kind = {"tcp": _TcpServer, "udp": _UdpServer}[protocol]
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        server = run_in(
            namespace.path, lambda: type("Server", (kind,), {"address_family": family})((address, port), _Handler)
        )
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
        self._stack.callback(server.server_close)
        self._stack.callback(server.shutdown)

    def open(self, namespace: Namespace, address: str, port: int, protocol: str = "tcp") -> socket.socket:
        """Return a connected TCP or UDP socket. Raises: OSError."""
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        sock = run_in(namespace.path, lambda: socket.socket(family, _SOCKET_TYPES[protocol]))
        sock.settimeout(WAIT_S)
        try:
            sock.connect((address, port))
        except OSError:
            sock.close()
            raise
        return sock

    def query(self, namespace: Namespace, address: str, port: int, protocol: str = "tcp") -> tuple[str, str]:
        """Return the server's address and the source address that it sees, or empty strings for no response."""
        try:
            with self.open(namespace, address, port, protocol) as sock:
                return exchange(sock)
        except OSError:
            return ("", "")


_SOCKET_TYPES = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


def wait_for_stale_flows() -> None:
    """Wait until the conntrack entries of stale UDP flows are deleted."""
    for thread in threading.enumerate():
        if thread.name == stale_udp_flows.THREAD_NAME:
            thread.join(DELETION_S)
            assert not thread.is_alive(), "the deletion must end"


def exchange(sock: socket.socket, request: bytes = b"who?\n") -> tuple[str, str]:
    """Send a request on a connection, and return the server and client addresses in the response. Raises: OSError."""
    sock.sendall(request)
    response = sock.recv(200).decode().split()
    return (response[0], response[1]) if response else ("", "")


def send_syns(namespace: Namespace, address: str, port: int, count: int) -> None:
    """Send SYNs with spoofed sources in 198.19.0.0/16, which never respond. Source: RFC 9293 §3.1, RFC 791."""
    target = socket.inet_aton(address)
    with run_in(namespace.path, lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)) as sender:
        for number in range(count):
            source = socket.inet_aton(f"198.19.{number % 250}.{number // 250 + 1}")
            tcp_header = struct.pack("!HHIIBBHHH", 10_000 + number, port, number, 0, 5 << 4, 2, 64_240, 0, 0)
            halfwords = struct.unpack(
                "!16H", source + target + struct.pack("!HH", socket.IPPROTO_TCP, len(tcp_header)) + tcp_header
            )
            total = sum(halfwords)
            total = (total & 0xFFFF) + (total >> 16)
            checksum = ~((total & 0xFFFF) + (total >> 16)) & 0xFFFF
            header = struct.pack("!BBHHHBBH4s4s", 0x45, 0, 40, 0, 0, 64, socket.IPPROTO_TCP, 0, source, target)
            sender.sendto(header + tcp_header[:16] + struct.pack("!H", checksum) + tcp_header[18:], (address, 0))


class _Handler(socketserver.StreamRequestHandler):
    """Responds to each TCP line or UDP datagram. A UDP response is at least as large as the request."""

    def setup(self) -> None:
        if isinstance(self.request, socket.socket):
            super().setup()

    def handle(self) -> None:
        response = f"{self.server.server_address[0]} {self.client_address[0]}\n".encode()
        if not isinstance(self.request, socket.socket):
            self.request[1].sendto(response.ljust(len(self.request[0])), self.client_address)
            return
        with contextlib.suppress(ConnectionError):
            while self.rfile.readline():
                self.wfile.write(response)
                self.wfile.flush()

    def finish(self) -> None:
        if isinstance(self.request, socket.socket):
            super().finish()


class _TcpServer(socketserver.ThreadingTCPServer):
    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = 128


class _UdpServer(socketserver.UDPServer):
    allow_reuse_address = True

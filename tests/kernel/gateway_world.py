"""A host with a bridge like `docker_gwbridge`, whose containers send frames of their own."""

import contextlib
import itertools
import socket
import struct
from collections.abc import Iterator

from core.kernel.gateway_claims import GuardState
from datapath.devices.gratuitous_arp import checksum
from datapath.gateway_guard import GatewayGuard
from tests.kernel.agents.host_reach import datagram
from tests.kernel.datapath_world import Namespace, ip
from tests.support.waiting import eventually

BRIDGE, GATEWAY, GATEWAY_IPV6, GATEWAY_MAC = "docker_gwbridge", "172.18.0.1", "fd00:18::1", "02:42:00:00:00:01"
BROADCAST, ALL_NODES_MAC, ALL_NODES = "ff:ff:ff:ff:ff:ff", "33:33:00:00:00:01", "ff02::1"
IPV4, ARP, IPV6, EXPERIMENTAL, VLAN_0, VLAN_7 = "0800", "0806", "86dd", "88b7", "81000000", "81000007"
"""EtherTypes and tags, in hexadecimal."""
ETH_P_ALL, ICMPV6, DESTINATION_OPTIONS = 3, 58, 60
PORT = 8080
LOST_S, ARRIVED_S = 0.1, 10.0
_numbers = itertools.count(2)


class GatewayHost(Namespace):
    """The guard sees a change only when a test calls `update`, like that of a busy or stopped agent."""

    def __init__(self) -> None:
        super().__init__()
        self.containers: list[Container] = []
        self.guard = self.run(GatewayGuard)
        self.create_bridge()

    def create_bridge(self) -> None:
        ip(self, f"link add {BRIDGE} address {GATEWAY_MAC} up type bridge", f"addr add {GATEWAY}/16 dev {BRIDGE}")
        ip(self, f"addr add {GATEWAY_IPV6}/64 dev {BRIDGE} nodad")

    def update(self) -> GuardState:
        return self.run(lambda: self.guard.update(BRIDGE))

    def restart_agent(self) -> GuardState:
        self.guard.close()
        self.guard = self.run(GatewayGuard)
        return self.update()

    def container(self, number: int = 0, *, is_seen: bool = True) -> Container:
        """Start a container. The number decides its addresses, as in Docker 20.10."""
        container = Container(self, number or next(_numbers))
        if is_seen:
            assert self.update() == GuardState()
        return container

    def remove(self) -> None:
        self.guard.close()
        for namespace in self.containers:
            namespace.remove()
        super().remove()


class Container(Namespace):
    def __init__(self, host: GatewayHost, number: int) -> None:
        super().__init__()
        host.containers.append(self)
        self.host, self.number, self.port = host, number, f"veth{next(_numbers)}"
        self.address, self.ipv6, self.mac = f"172.18.0.{number}", f"fd00:18::{number}", f"02:42:ac:12:00:{number:02x}"
        ip(host, f"link add {self.port} master {BRIDGE} up type veth peer name eth0 netns {self.name}")
        ip(self, f"link set eth0 address {self.mac}", f"addr add {self.address}/16 dev eth0")
        ip(self, f"addr add {self.ipv6}/64 dev eth0 nodad", "link set eth0 up")
        eventually(lambda: "forwarding" in host.sh("bridge", "link", "show", "dev", self.port).stdout)

    def stop(self) -> None:
        ip(self.host, f"link del {self.port}")

    def send(self, kind: str, payload: bytes, *, to: str = BROADCAST, mac: str = "") -> None:
        """Send a frame, as any container can with Docker's default capabilities."""
        sock = self.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0))
        # A filter on the other end of the pair may make the kernel report the drop.
        with sock, contextlib.suppress(OSError):
            sock.sendto(packed(to) + packed(mac or self.mac) + bytes.fromhex(kind) + payload, ("eth0", 0))

    def announce(self, address: str, *, mac: str = "", at: str = "", to: str = "", hidden: bool = False) -> None:
        """Announce from the MAC address `mac` that an address is `at` one. `hidden` adds an IPv6 extension header."""
        if ":" in address:
            self.send(IPV6, _advertisement(self.ipv6, address, at or self.mac, hidden), to=to or ALL_NODES_MAC, mac=mac)
        else:
            self.send(ARP, arp_request(at or self.mac, address, address), to=to or BROADCAST, mac=mac)


def arp_request(mac: str, sender: str, target: str) -> bytes:
    head = struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1)
    return head + packed(mac) + socket.inet_aton(sender) + bytes(6) + socket.inet_aton(target)


def packed(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))


def marked_ipv4(source: str, destination: str) -> bytes:
    return datagram(source, destination, b"MARK")


def marked_ipv6(source: str, destination: str, hop_limit: int = 64) -> bytes:
    return _ipv6(source, destination, socket.IPPROTO_NONE, hop_limit, b"MARK")


def marked_discovery(kind: int) -> bytes:
    """Return an ICMPv6 message of this type, with the size and hop limit of a neighbour solicitation."""
    return _ipv6("fe80::7", ALL_NODES, ICMPV6, 255, bytes((kind,)) + b"MARK".rjust(23, b"\0"))


def reaches(client: Namespace, server: Namespace, address: str, *, is_expected: bool = True) -> bool:
    """Return whether a datagram arrives. The expectation only chooses how long to wait."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sender, receiver = (end.run(lambda: socket.socket(family, socket.SOCK_DGRAM)) for end in (client, server))
    with sender, receiver:
        receiver.bind(("", PORT))
        receiver.settimeout(ARRIVED_S if is_expected else LOST_S)
        sender.sendto(b"x", (address, PORT))
        with contextlib.suppress(TimeoutError):
            return bool(receiver.recv(10))
    return False


@contextlib.contextmanager
def capture(namespace: Namespace, device: str, protocol: int = ETH_P_ALL) -> Iterator[list[bytes]]:
    """Yield a list that afterwards has the incoming frames. With a protocol, only those that have passed tc."""
    frames: list[bytes] = []
    with namespace.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)) as sock:
        sock.bind((device, protocol))
        yield frames
        sock.settimeout(LOST_S)
        with contextlib.suppress(TimeoutError):
            while True:
                frame, (_, _, kind, *_) = sock.recvfrom(2048)
                frames += [frame] if kind != socket.PACKET_OUTGOING else []


def neighbour(namespace: Namespace, address: str) -> str:
    """Return the MAC address that a namespace has cached for an address."""
    return namespace.sh("ip", "neighbour", "show", address).stdout.partition("lladdr ")[2][:17]


def _advertisement(source: str, target: str, mac: str, is_hidden: bool) -> bytes:
    ends, override = _packed_ipv6(source) + _packed_ipv6(ALL_NODES), 0x2000_0000
    body = struct.pack("!I", override) + _packed_ipv6(target) + b"\2\1" + packed(mac)
    total = checksum(ends + struct.pack("!II", len(body) + 4, ICMPV6) + b"\x88\0\0\0" + body)
    message = struct.pack("!BBH", 136, 0, total) + body
    if is_hidden:
        return _ipv6(source, ALL_NODES, DESTINATION_OPTIONS, 255, bytes((ICMPV6, 0, 1, 4, 0, 0, 0, 0)) + message)
    return _ipv6(source, ALL_NODES, ICMPV6, 255, message)


def _ipv6(source: str, destination: str, protocol: int, hop_limit: int, payload: bytes) -> bytes:
    head = struct.pack("!IHBB", 6 << 28, len(payload), protocol, hop_limit)
    return head + _packed_ipv6(source) + _packed_ipv6(destination) + payload


def _packed_ipv6(address: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6, address)

"""One network while a story is played on it: the applications' sockets, and what the story has changed."""

import random
import socket
import struct
from dataclasses import dataclass

from tests.kernel import kube_proxy_rules
from tests.plain_switch.host_rules import cluster_service
from tests.plain_switch.layout import (
    ENDS,
    EXPORTS,
    GROUP,
    HOSTS,
    OUTSIDE,
    PORTS,
    UNDERLAY,
    Port,
    Via,
    address_of,
    device_of,
    original_mac,
    service_address,
)
from tests.plain_switch.network import Network
from tests.plain_switch.steps import MarkRules, Request
from tests.plain_switch.taps import Taps

FAMILY = {4: socket.AF_INET, 6: socket.AF_INET6}
LEVEL = {4: socket.IPPROTO_IP, 6: socket.IPPROTO_IPV6}
IP_PKTINFO, IP_RECVERR, IP_RECVTTL, IPV6_RECVERR = 8, 11, 12, 25
UDP_OPTIONS = {
    4: {socket.IP_RECVTOS: 1, IP_RECVTTL: 1, IP_PKTINFO: 1, IP_RECVERR: 1, socket.IP_MULTICAST_LOOP: 0},
    6: {
        socket.IPV6_RECVTCLASS: 1,
        socket.IPV6_RECVHOPLIMIT: 1,
        socket.IPV6_RECVPKTINFO: 1,
        IPV6_RECVERR: 1,
        socket.IPV6_MULTICAST_LOOP: 0,
    },
}
RESET_ON_CLOSE, FINISH_ON_CLOSE = struct.pack("ii", 1, 0), struct.pack("ii", 0, 0)
"""Values of `SO_LINGER`."""
PAYLOAD = random.Random(0).randbytes(1 << 20)
TOKEN_SIZE = 8


@dataclass(frozen=True, slots=True)
class Binding:
    """Identifies a UDP socket or a TCP listener."""

    end: str
    version: int
    port: Port


@dataclass(frozen=True, slots=True)
class Client:
    """The last client of a UDP server, and the ancillary data with which to answer from the address that it used."""

    binding: Binding
    address: tuple[str, int]
    ancillary: tuple[int, int, bytes]


@dataclass(frozen=True, slots=True)
class Connection:
    client: socket.socket
    server: socket.socket
    is_half_closed: bool = False


class Stage:
    """`events.prepare` resets it for each play."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.taps = Taps(network)
        self.play_number = 0
        """Selects the ports and MAC addresses of this play."""
        self.step_number = 0
        self.cast: tuple[str, ...] = ()
        self.udp: dict[Binding, socket.socket] = {}
        self.listeners: dict[Binding, socket.socket] = {}
        self.connections: dict[int, Connection] = {}
        self.last_clients: dict[str, Client] = {}
        self.macs: dict[str, str] = {}
        """The MAC addresses that are not the original ones."""
        self.places: dict[str, str] = {}
        self.holder = ""
        self.reattached: list[str] = []
        """The containers that were attached with another MAC address than the original one."""
        self.segmenting: list[str] = []
        self.drops_invalid = self.is_congested = False
        self.mark_rules: MarkRules | None = None
        network.cleanup.callback(self.close_sockets)

    @property
    def token(self) -> bytes:
        """What the traffic of this step contains, to tell it from late packets of earlier ones."""
        return b"%0*d" % (TOKEN_SIZE, self.step_number)

    def port_number(self, port: Port) -> int:
        return PORTS[port][self.play_number % len(PORTS[port])]

    def mac_of(self, name: str) -> str:
        return self.macs.get(name) or original_mac(name)

    def destination(self, request: Request, port: Port) -> tuple[str, int]:
        """Return the address and port to which a client sends."""
        target, version, gateway = request.target, request.version, ENDS[request.source].gateway
        if request.source == OUTSIDE:
            host_address = UNDERLAY.address(HOSTS[gateway], version)
        else:
            host_address = address_of(gateway, version, seen_from=request.source)
        match request.via:
            case Via.DIRECT:
                return self.network.address_of(target, version, seen_from=request.source), self.port_number(port)
            case Via.CLUSTER_IP:
                return cluster_service(target, version).address, kube_proxy_rules.PORT
            case Via.NODE_PORT:
                return host_address, cluster_service(target, version).node_port
            case Via.EXPORT:
                return host_address, EXPORTS[target]
        return service_address(request.via, target, version), self.port_number(port)

    def open_sockets(self, name: str) -> None:
        """Start an end's applications. A bystander has only a UDP server, which gets multicast."""
        is_cast = name in self.cast
        for version in ENDS[name].versions:
            for port in (Port.SERVER, Port.LOW, Port.HIGH) if is_cast else (Port.SERVER,):
                self.udp[Binding(name, version, port)] = self._udp_socket(name, version, port)
            for port in (Port.SERVER, Port.HIGH_SERVER) if is_cast else ():
                binding = Binding(name, version, port)
                self.listeners[binding] = self.tcp_socket(binding)
                self.listeners[binding].listen()

    def join_groups(self, name: str) -> None:
        """Subscribe an end's UDP servers on its present interface."""
        index = struct.pack("i", self.network[name].index_of(device_of(name)))
        for version in ENDS[name].versions:
            sock, group = (
                self.udp[Binding(name, version, Port.SERVER)],
                socket.inet_pton(FAMILY[version], GROUP[version]),
            )
            if version == 4:
                sock.setsockopt(LEVEL[4], socket.IP_ADD_MEMBERSHIP, group + bytes(4) + index)
            else:
                sock.setsockopt(LEVEL[6], socket.IPV6_JOIN_GROUP, group + index)

    def tcp_socket(self, binding: Binding) -> socket.socket:
        sock = self._bound_socket(binding, socket.SOCK_STREAM)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        # Otherwise a delayed ACK looks like a broken connection.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return sock

    def send_delayed_acks(self) -> None:
        """Send them now. A timer would fire in a different step on each network, so one bridge would learn sooner."""
        for connection in self.connections.values():
            for sock in (connection.client, connection.server):
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    def drop_connection(self, number: int) -> None:
        connection = self.connections.pop(number)
        connection.client.close()
        connection.server.close()

    def close_sockets(self) -> None:
        for number in list(self.connections):
            self.drop_connection(number)
        for sock in self.listeners.values():
            # A program that the other network's thread is just starting has a copy, which would keep the port in use.
            sock.shutdown(socket.SHUT_RDWR)
        for sock in (*self.udp.values(), *self.listeners.values()):
            sock.close()
        self.udp, self.listeners, self.last_clients = {}, {}, {}

    def _udp_socket(self, name: str, version: int, port: Port) -> socket.socket:
        sock = self._bound_socket(Binding(name, version, port), socket.SOCK_DGRAM)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        for option, value in UDP_OPTIONS[version].items():
            sock.setsockopt(LEVEL[version], option, value)
        return sock

    def _bound_socket(self, binding: Binding, kind: int) -> socket.socket:
        sock = self.network[binding.end].socket(FAMILY[binding.version], kind)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if binding.version == 6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind(("", self.port_number(binding.port)))
        return sock

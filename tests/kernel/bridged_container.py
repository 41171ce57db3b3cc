"""A host without an agent whose containers are on the overlay and on a bridge like Docker's."""

import itertools
import socket
from dataclasses import replace

from core.kernel.objects import Done, Verb
from core.kernel.policy_objects import ANY_CLASS, NO_SET, PolicyChange, PolicyPort, PolicyRule, SetId
from tests.kernel.datapath_world import Host, Namespace, devices, endpoint, ip

GATEWAY = "172.17.0.1"
PORT, OTHER_PORT = 80, 81
UDP = 17
DENY_ALL, ONLY_PORT = SetId(7), SetId(8)
"""Policy sets: one without rules, and one that allows UDP to `PORT`."""
LOST_S, ARRIVED_S = 0.2, 10.0


class BridgedHost(Host):
    def __init__(self) -> None:
        super().__init__(1)
        rule = PolicyRule(ONLY_PORT, ANY_CLASS, UDP, PORT, 16, is_allowed=True)
        self.create(*devices(1), PolicyChange((rule,), ()))
        ip(self, "link add docker0 address 02:42:00:00:00:01 up type bridge", f"addr add {GATEWAY}/16 dev docker0")
        self._numbers = itertools.count(2)

    def container(self, *, is_bridged: bool = True) -> Container:
        container = Container(self, next(self._numbers))
        if is_bridged:
            container.connect_to_bridge()
        return container


class Container(Namespace):
    def __init__(self, host: BridgedHost, number: int) -> None:
        super().__init__()
        host.containers.append(self)
        self.host, self.address, self.secondary = host, f"172.17.0.{number}", f"veth{number}"
        host.create(*endpoint(self, number, f"10.32.0.{number}/12"))
        self.port = PolicyPort(self.name, "ethwe", f"vethwepl{number:07x}", NO_SET, NO_SET, (f"10.32.0.{number}",))

    def connect_to_bridge(self) -> None:
        ip(self.host, f"link add {self.secondary} master docker0 up type veth peer name eth0 netns {self.name}")
        ip(self, f"addr add {self.address}/16 dev eth0", "link set eth0 up")

    def enforce(self, into: SetId, out_of: SetId, *, ingress: bool = True, egress: bool = True) -> None:
        self.port = replace(self.port, into=into, out_of=out_of, covers_ingress=ingress, covers_egress=egress)
        assert self.host.execute(Verb.CHANGE, self.port) == Done()

    def observed(self) -> PolicyPort:
        return next(item for item in self.host.observe() if item.key == self.port.key)


def bound(namespace: Namespace, address: str, port: int = 0) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = namespace.run(lambda: socket.socket(family, socket.SOCK_DGRAM))
    sock.bind((address, port))
    return sock


def receives(sock: socket.socket, *, is_expected: bool) -> bool:
    """Return whether a datagram arrives. The expectation only chooses how long to wait."""
    sock.settimeout(ARRIVED_S if is_expected else LOST_S)
    try:
        return bool(sock.recv(10))
    except TimeoutError:
        return False


_SOURCE_PORTS = itertools.count(20_000)


def assert_sends(client: Namespace, server: Namespace, address: str, *, arrives: bool, port: int = PORT) -> None:
    with bound(client, "", next(_SOURCE_PORTS)) as sender, bound(server, address, port) as receiver:
        sender.sendto(b"x", (address, port))
        assert receives(receiver, is_expected=arrives) == arrives

"""The hosts, ends and addresses that weavenet and its twin have in common. An end is anything that runs applications.

    x (outside) ── a ═══════ b ═══════ c          a and c are exposed, and meet only through b
                   a1 a2 a3  b1 b2     c1 c2 c3   containers; a3 and c3 are in a second subnet, b2 is in both
                   a4                  c4 │  c5   a4 and c5 are in a subnet inside the first; c4 changes its address
                   ║                   ║  └─ r    a client behind the routing container c2
                   ╚════════ d ════════╝          a host that may join, with the container d1

The guests g and p have MAC addresses of their own, and move between `PLACES`.
"""

from dataclasses import dataclass
from enum import StrEnum
from ipaddress import IPv4Network

VERSIONS = (4, 6)
BRIDGE, INTERFACE, UNDERLAY_INTERFACE, LAN_BRIDGE = "weave", "ethwe", "eth0", "lan"
DEFAULT_MTU, OVERHEAD = 1376, 124
"""The MTU of containers on Ethernet, and how much it is below that of the underlay."""
ROUTED_MTU = 1280
"""Lower than any MTU of the overlay, so that the router sends ICMP errors."""


@dataclass(frozen=True, slots=True)
class Subnet:
    """An IPv4 /24 or a part of it, and an IPv6 /64, by the text with which their addresses begin."""

    ipv4: str
    ipv6: str
    ipv4_offset: int = 0
    ipv4_prefix: int = 24

    @property
    def broadcast(self) -> str:
        return str(IPv4Network(self.cidr(4)).broadcast_address)

    def address(self, number: int, version: int) -> str:
        return f"{self.ipv4}{self.ipv4_offset + number}" if version == 4 else f"{self.ipv6}{number}"

    def cidr(self, version: int, number: int = 0) -> str:
        return f"{self.address(number, version)}/{self.ipv4_prefix if version == 4 else 64}"


MAIN, SECOND = Subnet("10.32.0.", "fd32::"), Subnet("10.33.0.", "fd33::")
INNER = Subnet(MAIN.ipv4, "fd32:0:0:1::", ipv4_offset=128, ipv4_prefix=26)
"""It lies inside `MAIN` in IPv4, and beside it in IPv6. Hosts are in it only under `Setup.serves_inner_subnet`."""
SUBNETS = (MAIN, SECOND, INNER)
ALLOCATION_RANGES = (MAIN.cidr(4), "fd32::/63")
UNDERLAY, ROUTED = Subnet("198.18.77.", "fd18::"), Subnet("192.168.9.", "fd09::")
SERVICE_RANGE = {4: "10.96.0.0/16", 6: "fd00:96::/64"}
GROUP = {4: "239.1.1.1", 6: "ff15::1"}


class Kind(StrEnum):
    """What an end is. The interfaces of the three kinds of container have different owners, and different faults."""

    CNI = "cni"
    ATTACHED = "attached"
    DOCKER = "docker"
    HOST = "host"
    GUEST = "guest"
    EXTERNAL = "external"


@dataclass(frozen=True, slots=True)
class End:
    kind: Kind
    number: int
    """The last part of its addresses."""
    subnets: tuple[Subnet, ...] = (MAIN,)
    gateway: str = "a"
    """The exposed host through which it reaches services and the outside."""
    host: str = ""
    """The host of a container."""
    versions: tuple[int, ...] = VERSIONS


HOSTS = {"a": 1, "b": 2, "c": 3, "d": 4}
"""The last part of each host's addresses."""
FOUNDERS, EXPOSED, JOINER = ("a", "b", "c"), ("a", "c"), "d"
ROUTER, BEHIND_ROUTER, OUTSIDE = "c2", "r", "x"
ENDS = {
    "a1": End(Kind.CNI, 11, host="a"),
    "a2": End(Kind.ATTACHED, 12, host="a"),
    "a3": End(Kind.ATTACHED, 13, (SECOND,), host="a"),
    "a4": End(Kind.ATTACHED, 14, (INNER,), host="a"),
    "b1": End(Kind.DOCKER, 21, host="b", versions=(4,)),
    "b2": End(Kind.ATTACHED, 22, (MAIN, SECOND), host="b"),
    "c1": End(Kind.CNI, 31, gateway="c", host="c"),
    "c2": End(Kind.ATTACHED, 32, gateway="c", host="c"),
    "c3": End(Kind.ATTACHED, 33, (SECOND,), gateway="c", host="c"),
    "c4": End(Kind.ATTACHED, 34, gateway="c", host="c", versions=(4,)),
    "c5": End(Kind.ATTACHED, 36, (INNER,), gateway="c", host="c"),
    "d1": End(Kind.ATTACHED, 41, host="d"),
    "a": End(Kind.HOST, HOSTS["a"], (MAIN, INNER)),
    "c": End(Kind.HOST, HOSTS["c"], (MAIN, INNER), gateway="c"),
    "g": End(Kind.GUEST, 51, gateway="c"),
    "p": End(Kind.GUEST, 52),
    "x": End(Kind.EXTERNAL, 70, (UNDERLAY,)),
    "r": End(Kind.EXTERNAL, 2, (ROUTED,), gateway="c"),
}
CONTAINERS = tuple(name for name, end in ENDS.items() if end.host)
GUESTS = tuple(name for name, end in ENDS.items() if end.kind == Kind.GUEST)
INNER_CONTAINERS = tuple(name for name in CONTAINERS if INNER in ENDS[name].subnets)
FORWARDERS = ("a2", "c1", "c2")
"""The containers with the label that asks to forward packets under a policy."""
RENUMBERED, SECOND_NUMBER = "c4", 35
"""The container whose address can change while it runs, and the last part of its other address."""
FLOATING, FLOATING_NUMBER = "floating", 99
"""The name of an address that moves between ends, as with keepalived."""
BYSTANDERS = {f"{host}-bystander": host for host in HOSTS}
"""Namespaces without an address on a plain port of each bridge, and their hosts."""


class Link(StrEnum):
    """How a guest is connected."""

    NESTED = "nested"
    """By a macvlan on a container's interface."""
    PORT = "port"
    """By a plain port of the host's bridge, like a virtual machine."""
    MACVLAN = "macvlan"
    """By a macvlan on the host's bridge."""
    LAN = "lan"
    """By a port of a second bridge, behind `weave attach-bridge`."""


@dataclass(frozen=True, slots=True)
class Place:
    link: Link
    host: str
    container: str = ""


LAN_HOST = "a"
PLACES = {
    **{name: Place(Link.NESTED, ENDS[name].host, name) for name in ("a1", "a2", "b2", "c1", "c2")},
    **{f"{host}-port": Place(Link.PORT, host) for host in FOUNDERS},
    # A macvlan makes its bridge promiscuous, and the twin's gateways would then deliver translated packets twice.
    "b-macvlan": Place(Link.MACVLAN, "b"),
    f"{LAN_HOST}-lan": Place(Link.LAN, LAN_HOST),
}


class Port(StrEnum):
    """The ports of an application. The datapath's maps outlive a story, so each play gets new low and high ports."""

    SERVER = "server"
    LOW = "low"
    HIGH = "high"
    HIGH_SERVER = "high-server"
    """A TCP server whose port is higher than those of its clients."""
    CLOSED = "closed"
    SPARE = "spare"
    """A client's port that no step of a story uses."""


PORTS = {
    Port.SERVER: range(800, 801),
    Port.LOW: range(10_000, 20_000),
    Port.HIGH: range(20_000, 30_000),
    Port.HIGH_SERVER: range(65_535, 65_536),
    Port.SPARE: range(5_000, 10_000),
    Port.CLOSED: range(9, 10),
}
"""NAT never moves a client below port 1024, so the server's port stays the lower one."""


class Via(StrEnum):
    """How a client addresses a server."""

    DIRECT = "direct"
    SERVICE = "service"
    """A DNAT rule of the operator, which keeps the port."""
    OTHER_SERVICE = "other-service"
    """A second such address for the same server."""
    CLUSTER_IP = "cluster-ip"
    NODE_PORT = "node-port"
    EMPTY_SERVICE = "empty-service"
    """A cluster IP without endpoints, which kube-proxy rejects."""
    EXPORT = "export"
    """A port of `weave service export`, or of `weave service import` for the outside."""


_FIXED_IN_MAIN = [name for name, end in ENDS.items() if MAIN in end.subnets and name != RENUMBERED]
SERVED = (*(name for name in _FIXED_IN_MAIN if name not in HOSTS), FLOATING, OUTSIDE)
"""The targets of the operator's and kube-proxy's services."""
EXPORTS = {"a1": 8101, "c1": 8102, OUTSIDE: 8103, "c2": 8104, RENUMBERED: 8105, "a4": 8106, "c5": 8107}
"""The port on the exposed hosts that leads to each of these ends."""
KEEP_CLIENTS = ("c2", RENUMBERED, "c5")
"""The targets of exports with `--keep-client-address`, which is IPv4 only. Their own routes would lose the replies."""
_SERVICE_BLOCKS = {Via.SERVICE: 1, Via.OTHER_SERVICE: 2, Via.EMPTY_SERVICE: 3}


def containers_on(host: str) -> list[str]:
    return [name for name in CONTAINERS if ENDS[name].host == host]


def bystander_of(host: str) -> str:
    return next(name for name, own in BYSTANDERS.items() if own == host)


def number_of(name: str) -> int:
    return FLOATING_NUMBER if name == FLOATING else ENDS[name].number


def subnets_of(name: str) -> tuple[Subnet, ...]:
    return (MAIN,) if name == FLOATING else ENDS[name].subnets


def address_of(name: str, version: int, seen_from: str = "") -> str:
    """Return an end's address: one in a subnet that it shares with `seen_from`, or else its first."""
    shared = [subnet for subnet in subnets_of(name) if seen_from and subnet in subnets_of(seen_from)]
    return (shared or subnets_of(name))[0].address(number_of(name), version)


def addresses_of(name: str, version: int) -> list[str]:
    """Return all addresses that an end can have."""
    numbers = (number_of(name), SECOND_NUMBER) if name == RENUMBERED else (number_of(name),)
    return [subnet.address(number, version) for subnet in subnets_of(name) for number in numbers]


def exported_versions(name: str) -> tuple[int, ...]:
    return (4,) if name in KEEP_CLIENTS else VERSIONS


def service_address(via: Via, name: str, version: int) -> str:
    block, number = _SERVICE_BLOCKS[via], number_of(name)
    return f"10.96.{block}.{number}" if version == 4 else f"fd00:96::{block}:{number}"


def device_of(name: str) -> str:
    return BRIDGE if name in HOSTS else INTERFACE


def original_mac(name: str) -> str:
    """Return the MAC address with which a host or container starts. A host's is its peer name."""
    return f"7e:00:00:00:00:{HOSTS[name]:02x}" if name in HOSTS else mac_of(name, 0)


def mac_of(name: str, serial: int) -> str:
    """Return one of the MAC addresses that only this end ever has."""
    return "02:00:" + (serial % 2**24).to_bytes(3).hex(":") + f":{ENDS[name].number:02x}"


def owner_of(mac: str) -> str:
    """Return the host or end that has a MAC address, or else the address."""
    hosts = (host for host in HOSTS if mac == original_mac(host))
    ends = (name for name, end in ENDS.items() if mac.startswith("02:00:") and mac.endswith(f":{end.number:02x}"))
    return next(hosts, None) or next(ends, mac)

"""What a story consists of. Names of ends and places are those of `layout.py`.

To add a kind of step, define it here, say in `situation.py` when it is possible, carry it out in `traffic/` or
`events.py`, and give it a row in `makers.py`.
"""

from dataclasses import dataclass
from enum import StrEnum

from tests.plain_switch.layout import CONTAINERS, ENDS, FORWARDERS, INNER_CONTAINERS, OUTSIDE, RENUMBERED, Port, Via


@dataclass(frozen=True, slots=True)
class Traffic:
    """A step in which applications send something. What they then see is compared."""


@dataclass(frozen=True, slots=True)
class Request(Traffic):
    """Traffic from a client to one server."""

    source: str
    target: str
    version: int = 4
    via: Via = Via.DIRECT


@dataclass(frozen=True, slots=True)
class Datagram(Request):
    """A UDP request, which the server echoes."""

    source_port: Port = Port.LOW
    port: Port = Port.SERVER
    size: int = 20
    tos: int = 0

    @property
    def sockets(self) -> tuple[int, set[tuple[str, Port]]]:
        """The IP version, and both ends with their ports. It is the same in both directions."""
        return self.version, {(self.source, self.source_port), (self.target, self.port)}


@dataclass(frozen=True, slots=True)
class Ping(Request):
    size: int = 20


@dataclass(frozen=True, slots=True)
class Connect(Request):
    """Open a TCP connection, and keep it under a number."""

    source_port: Port = Port.LOW
    port: Port = Port.SERVER
    connection: int = 0


@dataclass(frozen=True, slots=True)
class BusyCall(Request):
    """A client uses a service, and at once calls one without endpoints, while its gateway limits ICMP errors."""


@dataclass(frozen=True, slots=True)
class Push(Traffic):
    """A UDP server sends to its last client."""

    source: str
    size: int = 20


@dataclass(frozen=True, slots=True)
class Multicast(Traffic):
    source: str
    version: int = 4
    size: int = 20
    is_broadcast: bool = False


@dataclass(frozen=True, slots=True)
class Talk(Traffic):
    """One end of a kept connection sends, and the other one confirms."""

    connection: int = 0
    is_from_server: bool = False
    size: int = 1


@dataclass(frozen=True, slots=True)
class Shutdown(Traffic):
    """One end of a kept connection stops sending. The other one may still talk, without confirmation."""

    connection: int = 0
    is_from_server: bool = False


@dataclass(frozen=True, slots=True)
class Close(Traffic):
    connection: int = 0
    is_from_server: bool = False
    is_reset: bool = False


class Content(StrEnum):
    """What a raw frame contains."""

    UNKNOWN = "unknown"
    PROBE = "probe"
    """The EtherType that weavenet's own probes have."""
    LLC = "llc"
    VLAN = "vlan"
    QINQ = "qinq"
    PRIORITY = "priority"
    """A tag with VLAN 0."""
    ARP = "arp"
    IPV4 = "ipv4"
    IPV6 = "ipv6"


EVERYBODY, NEIGHBOUR_SWITCH = "everybody", "neighbour-switch"
"""Targets of a frame that are no ends: the broadcast address, and the group address of spanning tree."""
UNSPECIFIED, LINK_LOCAL = "unspecified", "link-local"
"""Source addresses of a broadcast that belong to no end. DHCP clients use the first."""


@dataclass(frozen=True, slots=True)
class Frame(Traffic):
    """A frame from a raw socket, which needs no ARP and no route."""

    source: str
    target: str
    content: Content = Content.UNKNOWN
    claimed_address: str = ""
    """The end whose IP address it is sent from, if not the source's; or `UNSPECIFIED` or `LINK_LOCAL`."""
    claimed_mac: str = ""
    """The end whose MAC address it is sent from, if not the source's."""


@dataclass(frozen=True, slots=True)
class Event:
    """A step that changes the network."""


@dataclass(frozen=True, slots=True)
class ChangeMac(Event):
    container: str
    variant: int
    """Which of its MAC addresses it takes; 0 is the original one."""
    is_announced: bool = True


@dataclass(frozen=True, slots=True)
class MoveGuest(Event):
    """A guest moves with its MAC address, like a virtual machine."""

    guest: str
    place: str
    is_announced: bool = True
    keeps_neighbours: bool = False
    """As in a live migration. Its first frame is then unicast, instead of a broadcast that every table learns from."""


@dataclass(frozen=True, slots=True)
class Announce(Event):
    """A guest announces its addresses, some time after it has moved."""

    guest: str


@dataclass(frozen=True, slots=True)
class MoveAddress(Event):
    """The floating address moves to an end."""

    holder: str
    is_announced: bool = True


@dataclass(frozen=True, slots=True)
class Flap(Event):
    container: str


@dataclass(frozen=True, slots=True)
class Reattach(Event):
    """A container gets a new interface with the same IP addresses, as in a restart."""

    container: str
    variant: int = 0
    """As in `ChangeMac`."""


@dataclass(frozen=True, slots=True)
class Renumber(Event):
    """A running container is disconnected, and connected again with another IP address."""

    container: str = RENUMBERED


@dataclass(frozen=True, slots=True)
class FlushNeighbours(Event):
    end: str


@dataclass(frozen=True, slots=True)
class AgeBridges(Event):
    """The bridges forget what they have learned, as after five minutes."""


@dataclass(frozen=True, slots=True)
class FlushConntrack(Event):
    host: str


@dataclass(frozen=True, slots=True)
class SetOffloads(Event):
    """Switch a container's or a host's NIC between sending large packets, and coalescing the small ones it gets."""

    owner: str
    is_segmenting: bool = True


@dataclass(frozen=True, slots=True)
class Churn(Event):
    """A container sends more UDP flows to a service than tiny connection maps hold."""

    source: str
    target: str


@dataclass(frozen=True, slots=True)
class Rule:
    peers: tuple[str, ...]
    """Ends, or the keys of `policy_rules.BLOCKS`."""
    protocol: str = ""
    """`tcp` or `udp`; empty for all traffic."""
    port: Port | None = None


@dataclass(frozen=True, slots=True)
class Policy:
    """A network policy for the containers. A direction with None is not restricted."""

    ingress: tuple[Rule, ...] | None = None
    egress: tuple[Rule, ...] | None = None
    denied: tuple[str, ...] = ()
    """The ends to which a cluster-wide policy denies egress."""
    has_forwarders: bool = False
    """Whether the `FORWARDERS` may forward packets. The policy then selects only the other containers."""

    def selects(self, name: str) -> bool:
        return name in CONTAINERS and not (self.has_forwarders and name in FORWARDERS)


@dataclass(frozen=True, slots=True)
class SetPolicy(Event):
    policy: Policy | None = None


@dataclass(frozen=True, slots=True)
class Change(Event):
    """A slow event that is made once and never undone. Later stories on the same hosts begin with it."""


@dataclass(frozen=True, slots=True)
class RestartAgent(Change):
    host: str


@dataclass(frozen=True, slots=True)
class Join(Change):
    """The fourth host joins, which closes a ring."""

    underlay_mtu: int = 1500


@dataclass(frozen=True, slots=True)
class SetMtu(Change):
    mtu: int


@dataclass(frozen=True, slots=True)
class UseSleeve(Change):
    """The operator turns off a host's fast datapath."""

    host: str


@dataclass(frozen=True, slots=True)
class BlockVxlan(Change):
    """A firewall starts to drop a host's VXLAN packets, so that it fails over to the sleeve."""

    host: str


Step = Traffic | Event


def changed_end(step: Step) -> str:
    """Return the end whose interface or addresses a step changes; empty if there is none."""
    match step:
        case MoveGuest():
            return step.guest
        case ChangeMac() | Flap() | Reattach() | Renumber():
            return step.container
        case MoveAddress():
            return step.holder
    return ""


@dataclass(frozen=True, slots=True)
class Setup:
    """How the hosts are started."""

    has_tiny_maps: bool = False
    is_encrypted: bool = False
    has_second_addresses: bool = False
    """Whether the exposed hosts are dialled at an address that is not the first on their interface."""
    underlay_version: int = 4
    serves_inner_subnet: bool = False
    """Whether the exposed hosts are also in the subnet `INNER`, and export a port of it."""
    closes_inner_subnet: bool = False
    """Whether the gateway of the outside is in that subnet only for its exports, instead of being exposed there."""

    def is_closed_on(self, host: str) -> bool:
        """Return whether a host has an address in `INNER` that only exports may use."""
        return self.closes_inner_subnet and host == ENDS[OUTSIDE].gateway

    def has_end(self, name: str) -> bool:
        """Return whether an end can be more than a bystander."""
        return self.serves_inner_subnet or name not in INNER_CONTAINERS


class MarkRules(StrEnum):
    """What another program on the gateway of the outside does with packet marks."""

    SAVE = "save-marks"
    """It saves and restores the whole mark, and routes replies by it, as on a host with two uplinks."""
    SAVE_MASKED = "save-masked-marks"
    """The same with only its own bits, as the manual advises."""
    COMPARE = "compare-marks"
    """It marks the packets that it admits, and drops those whose mark differs in later chains."""
    MASQUERADE = "masquerade-by-mark"
    """It marks what it forwards, and masquerades all packets with that mark, as Tailscale does."""


@dataclass(frozen=True, slots=True)
class Story:
    """Everything that is needed to repeat a play on fresh hosts."""

    cast: tuple[str, ...]
    """The ends that take part. All others are bystanders."""
    steps: tuple[Step, ...]
    places: tuple[tuple[str, str], ...] = ()
    """Each guest of the cast, and where it starts."""
    policy: Policy | None = None
    drops_invalid: bool = False
    """Whether the hosts drop packets that conntrack finds invalid, as kube-proxy does."""
    has_bridge_netfilter: bool = True
    """Whether weavenet's hosts have `br_netfilter`. The twin's always do, because its NAT depends on it."""
    is_congested: bool = False
    """Whether the network between the hosts marks the packets that allow it with ECN's CE."""
    mark_rules: MarkRules | None = None
    has_bystanders: bool = True
    """Whether the frames that bystanders overhear are compared."""
    setup: Setup = Setup()

    @property
    def changes(self) -> tuple[Change, ...]:
        return tuple(step for step in self.steps if isinstance(step, Change))

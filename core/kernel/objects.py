"""The objects that the kernel can hold for this host, and the operations on them, as data.

Every object has a `key`, which says what it is, and a `stage`, which says when it is created; removal runs the other
way. If an object has the same key as before and other fields, it has changed. Each class says how a freshly started
agent recognises its objects ("ours by …"): it must touch nothing else.

`core.kernel.desired` makes them, `core.kernel.plan` compares them, and `datapath/` creates, reads and removes them.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum

from core.kernel.anti_spoofing import AgentPortFirewall, ReservedMacs
from core.kernel.nat_objects import BridgeAddress, NatRules, Services
from core.kernel.policy_objects import EgressFirewall, PolicyChange, PolicyPort, PolicyTables
from core.kernel.stage import Stage
from core.kernel.subnets import FREE, IsolatedSubnet, Membership
from core.types import PeerName, ShortId

FASTDP = "fastdp"
"""Transport between neighbours: VXLAN by the kernel."""
SLEEVE = "sleeve"
"""Transport between neighbours: UDP by a process of ours, through a TAP device."""
STREAM = "stream"
"""Transport between neighbours: the sleeve's datagrams, by the same process, on a TCP connection of their own."""
SLEEVE_TRANSPORTS = (SLEEVE, STREAM)
"""Transports for which the kernel hands frames to the sleeve's process."""


@dataclass(frozen=True, slots=True)
class Bridge:
    """The bridge that local containers share. Ours by name."""

    name: str
    """Interface name, `weave`."""
    mac: str
    """Its MAC address, which is the peer name."""
    mtu: int
    """Bytes."""
    is_open: bool = True
    """No foreign firewall drops frames between its ports. The desired state never says False."""

    stage = Stage.DEVICE

    @property
    def key(self) -> tuple[str, ...]:
        return ("bridge", self.name)


@dataclass(frozen=True, slots=True)
class VxlanPort:
    """The overlay device, a port of the bridge, with its programs. Ours by name and UDP port."""

    name: str
    """Interface name, `vxlan-6784`."""
    port: int
    """UDP port."""
    mtu: int
    """Bytes."""
    bridge: str
    """The bridge that it is a port of."""

    stage = Stage.DEVICE

    @property
    def key(self) -> tuple[str, ...]:
        return ("vxlan", self.name)


@dataclass(frozen=True, slots=True)
class Identity:
    """This host's short id, in the map `self`. Ours because the map is."""

    short_id: ShortId
    """1..4095."""

    stage = Stage.IDENTITY

    @property
    def key(self) -> tuple[str, ...]:
        return ("identity",)


@dataclass(frozen=True, slots=True)
class DirectedArp:
    """ARP requests go only to the host where their address was last seen (`datapath/bpf/arp.h`). Ours because the map
    `arp_directed` is."""

    stage = Stage.ROUTE

    @property
    def key(self) -> tuple[str, ...]:
        return ("directed-arp",)


@dataclass(frozen=True, slots=True)
class NextHop:
    """The next hop of frames for a destination, in the map `hops`."""

    destination: ShortId
    via: ShortId
    """The next hop."""
    address: str
    """IP address of the neighbour in the underlay."""
    port: int
    """UDP port of its overlay device."""
    by: str = FASTDP
    """Transport to the neighbour."""

    stage = Stage.ROUTE

    @property
    def key(self) -> tuple[str, ...]:
        return ("hop", str(self.destination))


@dataclass(frozen=True, slots=True)
class BroadcastTree:
    """The way of one source's broadcasts through this host, in the map `trees`."""

    source: ShortId
    """The peer whose containers sent the frame."""
    parent: str | None
    """IP address of the neighbour that it must come from; None if we are the source."""
    children: tuple[tuple[ShortId, str], ...]
    """Neighbours that it is sent on to: short id and IP address, ascending."""
    parent_number: ShortId | None = None
    """Short id of the parent, for frames that come through the sleeve."""
    sleeved: tuple[ShortId, ...] = ()
    """Children that the sleeve reaches, ascending; the kernel sends to the others."""

    stage = Stage.ROUTE

    @property
    def key(self) -> tuple[str, ...]:
        return ("tree", str(self.source))


@dataclass(frozen=True, slots=True)
class Tap:
    """The device through which frames pass to and from the sleeve, with its program. Ours by name; no bridge port."""

    name: str
    """Interface name, `weave-sleeve`."""
    mtu: int
    """Bytes, as on containers' interfaces."""
    port: int
    """UDP port of the sleeve, the control port's number."""

    stage = Stage.DEVICE

    @property
    def key(self) -> tuple[str, ...]:
        return ("tap", self.name)


@dataclass(frozen=True, slots=True)
class DnsPort:
    """The port of the bridge at which containers reach the name server, with its program. Ours by name."""

    name: str
    """Interface name, `weave-names`."""
    bridge: str
    mtu: int
    """Bytes."""
    addresses: tuple[str, ...]
    """IP addresses behind it, ascending."""

    stage = Stage.DEVICE

    @property
    def key(self) -> tuple[str, ...]:
        return ("names", self.name)


@dataclass(frozen=True, slots=True)
class Tunnel:
    """A neighbour as the sleeve's process knows it. The process carries frames to it, and finds out which transports
    get through."""

    peer: PeerName
    session: str
    """Selects the keys: the session of the connection on which they were agreed."""
    outbound: bool
    """We dialled that connection. Each direction has its own keys."""
    number: ShortId
    """Its short id."""
    address: str
    """IP address at which it may be reached."""
    port: int
    """UDP port of its sleeve. A neighbour behind a NAT appears at another one."""
    is_sealed: bool
    """Frames in the sleeve are encrypted."""
    tries_fastdp: bool
    """Also find out whether VXLAN gets through."""
    mtu: int
    """Bytes on containers' interfaces, which VXLAN must carry whole."""
    stream_port: int = 0
    """TCP port at which we ask for a stream while nothing else gets through; 0 if the other side has to ask."""

    stage = Stage.TUNNEL

    @property
    def key(self) -> tuple[str, ...]:
        return ("tunnel", self.peer)


@dataclass(frozen=True, slots=True)
class OverlayFirewall:
    """The overlay firewall: VXLAN passes only for neighbours with an exception of their own; nftables table
    `weave-guard`."""

    port: int
    """UDP port of the overlay device."""
    is_whole: bool = True
    """All rules are there. An observed guard may lack some; the desired state never says False."""
    first_trusted: tuple[str, ...] = field(default=(), compare=False, repr=False)
    """Addresses whose `PlaintextPeer` is made in one step with the rules, so that their frames do not pause."""

    stage = Stage.GUARD

    @property
    def key(self) -> tuple[str, ...]:
        return ("guard", str(self.port))


@dataclass(frozen=True, slots=True)
class PlaintextPeer:
    """An exception from the overlay firewall: a neighbour with which VXLAN need not be encrypted."""

    address: str
    """IP address."""

    stage = Stage.TUNNEL

    @property
    def key(self) -> tuple[str, ...]:
        return ("trust", self.address)


@dataclass(frozen=True, slots=True)
class EspPolicy:
    """An exception from the overlay firewall: VXLAN with a neighbour inside ESP only. Ours by the policies' `reqid` and
    port."""

    address: str
    """IP address."""
    port: int
    """UDP port of the overlay device."""
    spi: int
    """SPI of the association by which we send, chosen by the neighbour; 0 while there is none."""
    is_whole: bool = True
    """Both policies and the exception are there. An observed seal may lack some; the desired state never says False."""

    stage = Stage.TUNNEL

    @property
    def key(self) -> tuple[str, ...]:
        return ("seal", self.address)


@dataclass(frozen=True, slots=True)
class EspAssociation:
    """Keys of ESP in one direction, XFRM's security association."""

    address: str
    """IP address of the neighbour."""
    is_inbound: bool
    """It decrypts what the neighbour sends us."""
    spi: int
    """Chosen by the receiver; 0x1000 or more."""
    port: int
    """UDP port of the overlay device: the association serves nothing else."""
    session: str
    """The session whose secret the key is derived from."""
    epoch: int
    """Number of the key in that session, ascending from 0."""
    from_dialler: bool
    """It encrypts what the side sends that dialled the session's connection. Each direction has its own keys."""
    size_bytes: int = field(default=0, compare=False)
    """Bytes that it had carried when it was observed. The desired state never names any, and comparisons leave it
    out."""

    stage = Stage.GUARD

    @property
    def key(self) -> tuple[str, ...]:
        return ("association", "in" if self.is_inbound else "out", self.address, f"{self.spi:#x}")


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A container's veth pair, its inner end down. Ours by `ifalias` `weave:<container>@<netns>`."""

    container: str
    """Identity of the container, at most 128 bytes."""
    ifname: str
    """Inner name, `ethwe`."""
    host_ifname: str
    """Outer name, `vethwepl…`, at most 15 bytes."""
    netns: str
    """Path of the container's network namespace."""
    mac: str
    """MAC address of the inner end."""
    mtu: int
    """Bytes."""
    is_whole: bool = True
    """It is a port of the bridge, its outer end is up and has its programs. An observed pair may lack some of that; the
    desired state never says False."""
    membership: Membership = FREE
    """The subnets that it is in."""
    limits: tuple[int, ...] = ()
    """Rate and burst in bits of what the container receives, then of what it sends; empty without limits."""

    stage = Stage.ENDPOINT

    @property
    def key(self) -> tuple[str, ...]:
        return ("endpoint", self.container, self.ifname)


@dataclass(frozen=True, slots=True)
class LibnetworkVeth:
    """A veth pair whose inner end another program moves into a container and configures there: Docker's libnetwork.

    Ours by `ifalias` `weave-handed:<container>/<ifname>><inner name>@<mac>=<addresses>`. The alias holds everything,
    because we do not look at the inner end.
    """

    container: str
    """Identity under which it was asked for, at most 128 bytes."""
    ifname: str
    """Name of interfaces inside, `ethwe`."""
    host_ifname: str
    """Outer name, `vethwepl…`, at most 15 bytes."""
    inner_ifname: str
    """Name of the inner end until libnetwork takes it, `vethwepg…`, at most 15 bytes."""
    mac: str
    """MAC address of the inner end when the pair was created."""
    mtu: int = field(compare=False)
    """Bytes, for a new pair. It never changes: a smaller outer end would drop the large frames of the inner one."""
    addresses: tuple[str, ...]
    """CIDRs that libnetwork gives it."""
    is_whole: bool = True
    """It is a port of the bridge, its outer end is up and has its programs. An observed pair may lack some of that; the
    desired state never says False."""
    membership: Membership = FREE
    """The subnets that it is in."""

    stage = Stage.ENDPOINT

    @property
    def key(self) -> tuple[str, ...]:
        return ("pair", self.container, self.ifname)


@dataclass(frozen=True, slots=True)
class EndpointAddress:
    """An address on a container's interface. Ours by the list in the `ifalias` of that interface."""

    container: str
    ifname: str
    netns: str
    cidr: str
    """`a.b.c.d/n`, or its like in IPv6."""

    stage = Stage.ADDRESS

    @property
    def is_ipv4(self) -> bool:
        return ":" not in self.cidr

    @property
    def key(self) -> tuple[str, ...]:
        return ("address", self.container, self.ifname, self.cidr)


@dataclass(frozen=True, slots=True)
class EndpointRoute:
    """A route on a container's interface. It is created after the interface is up, as the kernel demands."""

    container: str
    ifname: str
    netns: str
    destination: str
    """CIDR: `224.0.0.0/4`."""
    gateway: str = ""
    """Address of the gateway; empty if the destinations are on the link itself."""

    stage = Stage.UP

    @property
    def key(self) -> tuple[str, ...]:
        return ("route", self.container, self.ifname, self.destination)


@dataclass(frozen=True, slots=True)
class EndpointUp:
    """The inner interface is up and its addresses have been announced."""

    container: str
    ifname: str
    netns: str

    stage = Stage.UP

    @property
    def key(self) -> tuple[str, ...]:
        return ("up", self.container, self.ifname)


_HostObject = (
    Bridge
    | VxlanPort
    | Tap
    | OverlayFirewall
    | EspAssociation
    | Identity
    | Tunnel
    | PlaintextPeer
    | EspPolicy
    | NatRules
    | BridgeAddress
)
_Attached = Endpoint | LibnetworkVeth | EndpointAddress | PolicyPort | EndpointRoute | EndpointUp
_Policy = EgressFirewall | PolicyTables | PolicyChange
_ForContainers = DnsPort | AgentPortFirewall | ReservedMacs
KernelObject = (
    _HostObject
    | NextHop
    | BroadcastTree
    | DirectedArp
    | IsolatedSubnet
    | _Attached
    | Services
    | _Policy
    | _ForContainers
)


class Verb(Enum):
    """What an operation does."""

    CREATE = "create"
    CHANGE = "change"
    REMOVE = "remove"


@dataclass(frozen=True, slots=True)
class Op:
    """One step of a plan."""

    verb: Verb
    """What to do."""
    object: KernelObject
    """For REMOVE, the object as it was observed."""


@dataclass(frozen=True, slots=True)
class Done:
    """The kernel did it."""


@dataclass(frozen=True, slots=True)
class Unchanged:
    """Nothing had to be done."""


@dataclass(frozen=True, slots=True)
class RetryLater:
    """It failed, and may work later."""

    after_ms: int
    why: str


@dataclass(frozen=True, slots=True)
class Refused:
    """It failed, and will fail again until somebody changes something."""

    why: str
    """What the kernel said, about what."""
    hint: str
    """What to do."""
    is_over: bool = False
    """The container has ended for which it was. That is no fault, and is not logged."""


OpResult = Done | Unchanged | RetryLater | Refused

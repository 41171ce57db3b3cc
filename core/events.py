"""Everything that can happen to a host: the complete list of inputs of `Replica.apply`.

Events are facts in the past tense. The shell (`adapters/`, or the simulator) reports them; the replica decides what
follows. A new kind of input is added here and nowhere else, so a reviewer cannot miss it. Recordings hold events, so
their names and fields stay.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from core.facts.types import InterfaceRecord
from core.health.problems import Problem
from core.kernel.objects import KernelObject, Op, OpResult
from core.kernel.part import Part
from core.kernel.policy_objects import PolicyDrop
from core.protocol.messages import Message
from core.services.health_checks import CheckResult
from core.types import Address, HostPort, LinkId, RequestId, Ticket


@dataclass(frozen=True, slots=True)
class Started:
    """The agent runs. From now on effects are carried out."""


@dataclass(frozen=True, slots=True)
class LinkUp:
    """A TCP connection to another agent was made. Nothing has been sent on it yet."""

    link: LinkId
    outbound: bool
    remote: HostPort
    """Numeric address of its far end."""
    target: str | None
    """The target that we dialled, as given in `Dial`; None if the other side dialled."""
    session: str = ""
    """Public name of the secret that both ends share from now on; it says nothing about the secret."""
    is_sealed: bool = False
    """The connection is encrypted, and both ends have proved that they know the password."""
    local: str = field(default="", repr=False)
    """This host's IP address on the connection; empty if it is not known."""
    by_old_password: bool = field(default=False, repr=False)
    """This host has two passwords, and the handshake was made with the old one."""


@dataclass(frozen=True, slots=True)
class DialFailed:
    """An attempt to connect failed."""

    target: str
    """As given in `Dial`."""
    reason: str
    """What the operating system or the resolver said."""
    code: Problem = field(default=Problem.UNKNOWN, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class LinkDown:
    """A connection has ended. Nothing more arrives on it."""

    link: LinkId
    reason: str
    code: Problem = field(default=Problem.UNKNOWN, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class Received:
    """A well-formed message arrived from another agent."""

    link: LinkId
    message: Message
    """Its values are untrusted."""


@dataclass(frozen=True, slots=True)
class ProtocolViolated:
    """Bytes arrived that are no message. The shell has stopped reading that connection."""

    link: LinkId
    reason: str
    """The rule that they break."""


@dataclass(frozen=True, slots=True)
class TimerFired:
    """A timer set by `SetTimer` is due."""

    name: str


@dataclass(frozen=True, slots=True)
class Persisted:
    """A `Persist` is on disk, and with it all earlier ones."""

    ticket: Ticket


@dataclass(frozen=True, slots=True)
class PersistFailed:
    """A `Persist` did not reach the disk. The shell does not try again by itself."""

    ticket: Ticket
    reason: str
    """What the operating system said."""


@dataclass(frozen=True, slots=True)
class PathUp:
    """Frames get through to a neighbour by one transport, both ways. It is reported again when a field changes."""

    session: str
    """The session of the `Tunnel`."""
    transport: str
    """`fastdp`, `sleeve` or `stream`."""
    mtu: int
    """The largest MTU of containers' interfaces whose frames get through whole."""
    address: str
    """`ip:port` from which the neighbour's frames come."""


@dataclass(frozen=True, slots=True)
class PathDown:
    """Frames do not get through to a neighbour by one transport, or only in one direction, or only small ones."""

    session: str
    """The session of the `Tunnel`."""
    transport: str
    """`fastdp`, `sleeve` or `stream`; `prober` if the process that probes has ended or hangs."""
    why: str
    code: Problem = field(default=Problem.UNKNOWN, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class RequestCancelled:
    """The caller of a request has gone away. It needs no `Answer` any more."""

    request: RequestId


@dataclass(frozen=True, slots=True)
class AttachRequested:
    """Somebody wants to attach a container, or to give it more addresses (`weave attach`, the proxy, the plugin)."""

    request: RequestId
    """Answered with the addresses once its interface is up."""
    container: str
    """Container id, or a name for a plain network namespace."""
    ifname: str
    """Name of the interface inside the container."""
    netns: str
    """Path of its network namespace; empty if the caller moves the inner end there itself, and gives it its
    addresses."""
    addresses: tuple[str, ...]
    """`ip:CIDR`, `net:CIDR`, `net:default` or CIDR; empty means `net:default`.

    Without a network namespace: CIDRs only, and empty means none. Nothing is claimed: the caller has them already.
    """
    multicast_route: bool
    """Multicast leaves through this interface."""
    names: tuple[str, ...] = ()
    """Absolute names that lead to the addresses while they are attached."""
    mac: str = ""
    """MAC address of the inner end, in lower case; the host chooses one if it is empty."""
    masquerade: bool = True
    """For an exposed host: connections between the network and the outside get this host's address as their source."""
    is_closed: bool = False
    """For a host that serves services: it gets an address, but that lets nobody in from outside."""
    is_by_hand: bool = False
    """A person asked for it, so a Docker container gets the addresses again at its next start."""
    settings: InterfaceRecord | None = None
    """What the interface gets beside its addresses; None for nothing."""
    workload: SetWorkload | None = None
    """What runs in the container, published before the interface is up because policies go by it. Its own `container`
    does not count. None leaves what is published as it is."""


@dataclass(frozen=True, slots=True)
class DetachRequested:
    """Somebody wants to take addresses, or the whole interface, from a container."""

    request: RequestId
    """Answered with the addresses removed."""
    container: str
    """The identity given at attach."""
    ifname: str
    """Name of the interface inside the container."""
    addresses: tuple[str, ...]
    """The syntax is that of attach; empty means `net:default`."""
    is_ended: bool = False
    """The container ends, so its addresses go to nobody else for a while."""


@dataclass(frozen=True, slots=True)
class ContainerGone:
    """A container has ended, and its network namespace with it."""

    container: str
    is_removed: bool = False
    """It was also removed, so it will never start again: its addresses are free as soon as no interface has them."""


@dataclass(frozen=True, slots=True)
class KernelDumped:
    """Everything that the kernel holds for this host, or for a part of it."""

    objects: tuple[KernelObject, ...]
    """In any order."""
    of: Part | None = None
    """The part that was looked at; None for everything."""


@dataclass(frozen=True, slots=True)
class PeerTrafficSeen:
    """This host or its containers have sent unicast frames to other hosts. Reported each second in large networks."""

    short_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class KernelChanged:
    """Another program has changed something of ours in the kernel, or near it."""

    of: Part | None = None
    """The part in which it changed; None if that is not known."""


@dataclass(frozen=True, slots=True)
class OpsDone:
    """The operations of one `Execute` have been tried, in order."""

    results: tuple[tuple[Op, OpResult], ...]
    """Each with its result. After a failure the others are tried, except those of the same attachment
    (`blocked_by_failure`)."""


@dataclass(frozen=True, slots=True)
class AddressesProbed:
    """The result of `ProbeAddresses`: who has answered in time. It is reported again if somebody answers later."""

    probe: int
    """The number given in `ProbeAddresses`."""
    answers: tuple[tuple[Address, str], ...]
    """Address and MAC address of each interface that answered."""


@dataclass(frozen=True, slots=True)
class DnsServerStarted:
    """A name server has started. It knows no names yet, and wants all of them."""


@dataclass(frozen=True, slots=True)
class EndpointsChecked:
    """Endpoints of services were checked, and something has changed."""

    results: tuple[CheckResult, ...]
    """The results that have changed, and those of new endpoints."""
    taken: tuple[tuple[str, int], ...]
    """Protocol and port, ascending: those named in `CheckEndpoints` at which other programs of this host listen."""
    on_loopback: tuple[tuple[str, int], ...] = ()
    """Likewise those at which programs listen on loopback. For that alone, a port is not `taken`."""


@dataclass(frozen=True, slots=True)
class UnderlayChanged:
    """The host's own interfaces were read, and something has changed."""

    addresses: tuple[str, ...]
    """CIDRs by which other machines know this host, ascending."""
    mtu_max: int
    """The largest MTU of containers that fits the links to all neighbours; 0 without neighbours."""


@dataclass(frozen=True, slots=True)
class ClusterNode:
    """A node as the API server has it."""

    name: str
    """Another machine may have it later."""
    uid: str
    """No other node ever has it, not even this machine when it is added again."""
    addresses: tuple[str, ...]
    """Those inside the cluster, IPv4 or IPv6, as the node has them; in order."""


@dataclass(frozen=True, slots=True)
class NodesListed:
    """The API server has said which nodes the cluster has."""

    cluster: str
    """Identity of the cluster."""
    node: str
    """Name of the node that is this host."""
    version: int
    """How new the answer is. Later answers have higher numbers; 0 if the server gives no number."""
    nodes: tuple[ClusterNode, ...]
    """All of them, the one that was added first comes first."""
    is_fresh: bool
    """The server was asked just now, and it did not answer from a cache."""
    divided_among: tuple[str, ...] = ()
    """Peers among which the range of addresses is first divided, as the server keeps it; empty if it does not yet."""


@dataclass(frozen=True, slots=True)
class PoliciesListed:
    """The API server has said which policies and namespaces the cluster has."""

    documents: tuple[str, ...]
    """JSON objects, as in `PolicySet`: all of them if `is_whole`, else those that were added or changed."""
    removed: tuple[str, ...] = ()
    """Keys (`core.facts.keys.policy_key`) of those that were deleted."""
    is_whole: bool = False


@dataclass(frozen=True, slots=True)
class RemotePod:
    """A pod on another node, as the API server describes it. Labels and ports are as in `SetWorkload`."""

    address: str
    namespace: str
    labels: tuple[str, ...] = ()
    ports: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RemotePodsListed:
    """Pods on other nodes have changed. Reported only while some nodes run Weave Net, which publishes no labels."""

    cluster: str
    pods: tuple[RemotePod, ...]
    """Each replaces the pod that had its address."""
    removed: tuple[str, ...] = ()
    """Addresses that no pod has any more."""


# Commands: what people and scripts ask of the agent.


@dataclass(frozen=True, slots=True)
class Connect:
    """Connect to peers, now and whenever a connection is lost."""

    peers: tuple[str, ...]
    """`host[:port]` each, already checked for syntax."""
    replace: bool
    """Forget all other targets."""


@dataclass(frozen=True, slots=True)
class Forget:
    """Stop connecting to targets. Present connections stay."""

    peers: tuple[str, ...]
    """Written exactly as they were in `Connect`."""


@dataclass(frozen=True, slots=True)
class RemovePeers:
    """Take over the addresses of dead peers."""

    peers: tuple[str, ...]
    """Names or nicknames."""
    force: bool = False
    """Go on without the answers of peers that do not answer."""


@dataclass(frozen=True, slots=True)
class SetRemainingHosts:
    """Publish the hosts that still run Weave Net."""

    hosts: tuple[str, ...]
    """Their names for people."""


@dataclass(frozen=True, slots=True)
class FinishMigration:
    """Take over the ranges that no host has brought from Weave Net."""


@dataclass(frozen=True, slots=True)
class Prime:
    """Answer as soon as the ring exists."""


@dataclass(frozen=True, slots=True)
class Allocate:
    """Allocate an address for `ident` in each subnet. Asked again, it gives the same ones."""

    ident: str
    """Container id or `weave:expose`."""
    subnet: str
    """CIDR, or one of each family separated by a comma; empty for the default subnets."""


@dataclass(frozen=True, slots=True)
class Claim:
    """Record that `ident` uses an address."""

    ident: str
    cidr: str
    """An address with the length of its prefix."""


@dataclass(frozen=True, slots=True)
class Lookup:
    """Return the addresses of `ident`. This never waits."""

    ident: str
    subnet: str
    """CIDR to look in, or one of each family separated by a comma; empty for all addresses."""


@dataclass(frozen=True, slots=True)
class Free:
    """Free addresses."""

    ident: str
    address: str
    """One address without the length of its prefix; empty for all."""


@dataclass(frozen=True, slots=True)
class FreeIdle:
    """Free the addresses of a container that has ended, except those that an interface has."""

    ident: str


@dataclass(frozen=True, slots=True)
class SetDockerState:
    """Tell the allocator whether Docker answers, and which addresses its containers ask for."""

    is_answering: bool
    named: tuple[str, ...]
    """Bare addresses in the settings of containers that exist, running or not."""


@dataclass(frozen=True, slots=True)
class Leave:
    """Give all addresses to another host before this one is reset."""


@dataclass(frozen=True, slots=True)
class HandBack:
    """Grant all free addresses to another host, because the machine of this ephemeral host shuts down."""


@dataclass(frozen=True, slots=True)
class NameAdd:
    """Register a name for addresses, ports or texts of a container."""

    container: str
    """Identity of the container; `weave:extern` for anything that is no container of ours."""
    name: str
    """Absolute, or relative to the weave domain."""
    addresses: tuple[str, ...]
    """Without the length of the prefix; empty for a name with ports or texts only."""
    ttl_s: int = -1
    """How long resolvers may keep an answer; -1 for the setting of the host."""
    ports: tuple[str, ...] = ()
    """`_service._protocol=PORT[,PRIORITY[,WEIGHT]]` each, for SRV."""
    texts: tuple[str, ...] = ()
    """For TXT."""


@dataclass(frozen=True, slots=True)
class NameRemove:
    """Remove names of a container."""

    container: str
    """The identity given at the registration."""
    name: str
    """Empty for all names."""
    addresses: tuple[str, ...]
    """Empty for all addresses, ports and texts."""


@dataclass(frozen=True, slots=True)
class SetNames:
    """Register exactly these names for a container's interfaces. Names given by hand stay."""

    container: str
    """The identity given at attach."""
    names: tuple[str, ...]
    """Absolute, or relative to the weave domain."""


@dataclass(frozen=True, slots=True)
class LookupSavedSettings:
    """Return what a running container has not got back yet of what people gave it; see `KeptForRestart.describe`."""

    container: str
    """The identity given at attach."""
    netns: str
    """Path of its network namespace."""


@dataclass(frozen=True, slots=True)
class RestoreNames:
    """Register again the names that people gave a container. It runs again, with all addresses that it got back."""

    container: str
    """The identity given at attach."""
    addresses: tuple[str, ...]
    """Its addresses in Docker's own networks, without the length of the prefix."""


@dataclass(frozen=True, slots=True)
class NameLookup:
    """Return the addresses of a name, one per line."""

    name: str
    """Absolute, or relative to the weave domain."""


@dataclass(frozen=True, slots=True)
class ServiceSet:
    """Create a service, or replace the one of the same name."""

    name: str
    """A single DNS label."""
    kind: str
    """`export` or `import`."""
    port: str
    """`PORT`, `PORT/tcp` or `PORT/udp`; empty for the port of the first target."""
    hosts: tuple[str, ...]
    """Names or nicknames of peers, or `all`; empty for this host."""
    targets: tuple[str, ...]
    """`HOST:PORT` or `HOST` each; empty for containers of the service's name."""
    check: str = ""
    """`tcp`, `none` or the name of a program; empty for the check that suits the protocol."""


@dataclass(frozen=True, slots=True)
class ServiceBind:
    """Change the targets of a service. Present connections may end."""

    name: str
    targets: tuple[str, ...]
    """As in `ServiceSet`, at least one."""


@dataclass(frozen=True, slots=True)
class ServiceRemove:
    """Remove a service on all hosts."""

    name: str


@dataclass(frozen=True, slots=True)
class SetWorkload:
    """Publish what runs in a container. Asked again, it replaces what was published."""

    container: str
    """The identity given at attach; empty for all containers of that pod that are known here."""
    namespace: str
    name: str
    uid: str
    labels: tuple[str, ...] = ()
    """`key=value` each."""
    ports: tuple[str, ...] = ()
    """`name=8080/tcp` each."""


@dataclass(frozen=True, slots=True)
class PolicySet:
    """Enforce these policies on all hosts; all of them or none. Each replaces the one of the same name."""

    documents: tuple[str, ...]
    """JSON objects as Kubernetes has them: NetworkPolicy, ClusterNetworkPolicy, or Namespace for its labels."""
    author: str
    """Who wants it, for people."""


@dataclass(frozen=True, slots=True)
class PolicyRemove:
    """Remove policies on all hosts; all of them or none."""

    names: tuple[str, ...]
    """`namespace/name`, or `name` for one in the namespace `default` or a ClusterNetworkPolicy."""
    author: str


@dataclass(frozen=True, slots=True)
class PolicyExplain:
    """Return whether one container may reach another, and which policies say so."""

    source: str
    """Address, name, or identity of a container."""
    target: str
    port: str
    """`5432`, `53/udp`."""


@dataclass(frozen=True, slots=True)
class PolicyDropsExplain:
    """Return in words what the kernel has dropped by policy."""

    drops: tuple[PolicyDrop, ...]


Command = (
    Connect
    | Forget
    | RemovePeers
    | SetRemainingHosts
    | FinishMigration
    | Prime
    | Allocate
    | Claim
    | Lookup
    | Free
    | FreeIdle
    | SetDockerState
    | Leave
    | HandBack
    | NameAdd
    | NameRemove
    | SetNames
    | LookupSavedSettings
    | RestoreNames
    | NameLookup
    | ServiceSet
    | ServiceBind
    | ServiceRemove
    | SetWorkload
    | PolicySet
    | PolicyRemove
    | PolicyExplain
    | PolicyDropsExplain
)


@dataclass(frozen=True, slots=True)
class CommandReceived:
    """A command arrived on the control socket."""

    request: RequestId
    """It gets exactly one `Answer`, unless it is cancelled."""
    command: Command


Event = (
    Started
    | LinkUp
    | DialFailed
    | LinkDown
    | Received
    | ProtocolViolated
    | TimerFired
    | Persisted
    | PersistFailed
    | PathUp
    | PathDown
    | RequestCancelled
    | AttachRequested
    | DetachRequested
    | ContainerGone
    | KernelDumped
    | KernelChanged
    | PeerTrafficSeen
    | OpsDone
    | AddressesProbed
    | DnsServerStarted
    | EndpointsChecked
    | UnderlayChanged
    | NodesListed
    | PoliciesListed
    | RemotePodsListed
    | CommandReceived
)

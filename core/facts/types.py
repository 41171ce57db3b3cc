"""All kinds of facts: the fields of each, and functions that write (`put`, `gone`) and parse them.

`docs/reference/facts.md` is generated from the docstrings here, so every field has one. Rules:

- The name of a kind contains the version of its schema (`ring.2`).
- A body is a MessagePack map. Fields that this version does not know are ignored, and stay in the stored bytes.
- A body that does not fit its kind is parsed as None. Peers may be newer, and a view must accept any facts.
- What a fact means is described in the module that reads it, not here.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, fields
from functools import lru_cache
from typing import Any

import msgpack

from core.facts.causes import Reason
from core.facts.fields import READERS, Cidrs, stored
from core.types import PeerName
from crdt.fact import Change

PARSED_MAX = 4096
"""Parsed bodies in the cache, which takes about a MiB."""
PARSED_SIZE_MAX = 256
"""Longest body in that cache, in bytes."""
VOTES_PARSED_MAX = 8
"""Votes in a cache of their own. A thousand hosts may write the same one, whose names take 40 KB when parsed."""

NOBODY = PeerName("-")
"""Owner in a merged grant: some other host, but not the writer. It sorts below every peer name."""


@dataclass(frozen=True, slots=True)
class PeerRecord:
    """`peer/self`: who wrote this stream."""

    nickname: str
    """The name of the host for people."""
    version: str
    """Software version."""
    port: int
    """The port on which it accepts connections of other hosts; discovery connects to it."""
    adopts: int
    """Highest previous incarnation whose facts this one has adopted; 0 for none."""


@dataclass(frozen=True, slots=True)
class LinkRecord:
    """`link/<peer>`: the writer has a connection to that peer."""

    address: str
    """`host:port` of the other end, as the writer sees it."""
    outbound: bool
    """The writer made the connection."""
    established: bool
    """Frames get through. The link is used for routes when both ends say so."""
    transport: str
    """What carries frames: `fastdp`, `sleeve` or `stream`; empty while none gets through."""
    silence: str = ""
    """Set while kernels may keep using a link that one end reports as down; see `core.mesh.silent_links`."""


@dataclass(frozen=True, slots=True)
class ShortIdRecord:
    """`id/self`: the writer's short id, its number in the datapath."""

    short_id: int
    """1..4095. If two hosts have the same one, the lowest peer name keeps it."""


@dataclass(frozen=True, slots=True)
class RingClaim:
    """`ring/<ring id>/<lo in hex>`: the owner of a range, by the writer."""

    lo: int
    """First address."""
    hi: int
    """One past the last address."""
    generation: int
    """Raised by takeovers only."""
    epoch: int
    """Raised by the owner at each change."""
    owner: str
    """Peer name."""
    free: int
    """Log2 of the free addresses in it, rounded down; -1 when full."""
    why: str
    """The reason of the claim, for people: `seed`, `given by … to … on its request`, `taken over by … from …`."""
    at_ms: int
    """When the writer first made the claim, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class HomeRecord:
    """`home/self`: the range and ring from which the writer allocates addresses."""

    universe: str
    """CIDRs of the address range; empty when it allocates none."""
    ring: str
    """Ring id; empty while there is none."""


@dataclass(frozen=True, slots=True)
class EphemeralRecord:
    """`ephemeral/self`: the writer was launched with `--ephemeral`, so other hosts remove it when it has vanished."""

    timeout_ms: int
    """How long it may be unreachable before that."""
    version: str
    """Software version that wrote this. The fact counts only while the writer runs that version."""


@dataclass(frozen=True, slots=True)
class FounderRecord:
    """`founder/self`: the writer was launched without peers and without `--ipalloc-init`, and founded a ring alone."""

    ring: str
    """Ring id."""
    at_ms: int
    """When, on the writer's wall clock. Only the writer reads it, after a restart."""
    is_final: bool
    """The writer has shared the ring, or founded it too long ago, so it no longer gives way to another."""


@dataclass(frozen=True, slots=True)
class SeedPromise:
    """`seed/promise/<range>`: Paxos acceptor state, phase one."""

    round: int
    """Round of the promised ballot."""
    proposer: str
    """Who proposed it. Of two ballots with equal rounds, the one with the higher name counts."""


@dataclass(frozen=True, slots=True)
class SeedAccepted:
    """`seed/accepted/<range>`: Paxos acceptor state, phase two; `seed/decided/<range>`: what was decided."""

    round: int
    """Round of the accepted ballot."""
    proposer: str
    """Who proposed it."""
    value: tuple[str, ...]
    """Names of the peers among which the address range is first divided."""


@dataclass(frozen=True, slots=True)
class SeedProposal:
    """`seed/proposal/<range>`: a proposal to the acceptors, without value in phase one and with it in phase two."""

    round: int
    """Round of the ballot; 0 if the writer only requests a ring."""
    value: tuple[str, ...]
    """Empty in phase one."""


@dataclass(frozen=True, slots=True)
class AddressRecord:
    """`ip/<ident>/<address>`: the lease of an address to a container on the writer's host."""

    address: int
    """The address."""
    prefix: int
    """Prefix length of the subnet."""
    why: Reason
    """The cause, then after commas what has happened since: `claim, ended`. Decides when the address is released."""
    at_ms: int
    """When it was first leased, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class AttachmentRecord:
    """`att/<container>/<ifname>`: a container's interface on the network, or the bridge of an exposed host."""

    mac: str
    """Its MAC address."""
    addresses: Cidrs
    """CIDRs on the interface, as text."""
    netns: str
    """Path of the network namespace on the writer's host; empty if another program moves the interface there."""
    multicast_route: bool
    """The container has a route for multicast through this interface."""
    why: str
    """The last command that changed it, for people: `attach`, `expose`, or `detach` if addresses were removed."""
    at_ms: int
    """When it was last changed, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class TurnRecord:
    """`turn/<address in hex>`: the writer gave a container an address that other hosts had, too, as far as it knew."""

    turn: int
    """A counter. The highest wins the address, then the lowest peer name; a host without this fact has 0."""
    holder: str
    """Key of the writer's attachment that has the address, in case several want it."""


@dataclass(frozen=True, slots=True)
class UnmaskedRecord:
    """`unmasked/<subnet>`: the writer exposes that subnet without masquerade (NAT)."""

    subnet: str
    """CIDR, without host bits."""
    at_ms: int
    """When that was requested, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class ClosedRecord:
    """`closed/<subnet>`: the writer has an address in that subnet only for services, and does not expose it."""

    subnet: str
    """CIDR, without host bits."""
    at_ms: int
    """Since when, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class TargetRecord:
    """`target/<host:port>`: the operator asked this host to connect there."""

    name: str
    """As the operator typed it."""


@dataclass(frozen=True, slots=True)
class TargetList:
    """`targets/<number>`: further targets of a host that has more than 32."""

    names: bytes
    """As the operator typed them, each followed by a line feed; compressed with zlib (RFC 1950)."""


@dataclass(frozen=True, slots=True)
class ForgottenRecord:
    """`forgotten/<peer>`: the operator told this host not to connect to that peer any more."""

    target: str
    """As the operator typed it."""


@dataclass(frozen=True, slots=True)
class RetiredRecord:
    """`retired/<peer>`: the writer has taken over that peer's addresses."""

    incarnation: int
    """The newest incarnation of the peer that was known; 0 for an unknown peer."""
    seq: int
    """The last sequence number of that incarnation that was known to the hosts that were asked."""
    at_ms: int
    """When, on the writer's wall clock; for people."""
    missing: tuple[str, ...]
    """Hosts that had not answered when the takeover was forced."""


@dataclass(frozen=True, slots=True)
class TakeoverRecord:
    """`takeover/self`: the writer wants to take over the addresses of dead peers, and asks all hosts for fences."""

    targets: tuple[str, ...]
    """The peers that are dead, as the operator says; ascending."""
    nonce: int
    """A random number that distinguishes this attempt from others."""
    ballot: str
    """Hash of the attempt and of the hosts that must answer it, see `core.ipam.quorum`."""
    force: bool
    """It goes on without the hosts that do not answer."""
    since_ms: int
    """When it began, on the writer's wall clock; for people."""
    attempts: tuple[int, ...] = ()
    """A random number for each target, which stays when the ballot changes; empty if the takeover has a time limit."""


@dataclass(frozen=True, slots=True)
class FenceRecord:
    """`fence/<peer>`: the writer accepts no new address ranges from that peer until the takeover is over."""

    taker: str
    """The host that removes the peer."""
    incarnation: int
    """The incarnation in which it asked for the fence."""
    ballot: str
    """The ballot of the takeover."""
    incarnations: tuple[int, ...]
    """Incarnations of the peer that the writer knows."""
    seqs: tuple[int, ...]
    """For each of these, the last sequence number that the writer holds."""
    attempt: int = 0
    """The takeover's number for this peer. Unless it is 0, the fence stays as it is when the ballot changes."""


@dataclass(frozen=True, slots=True)
class NameRecord:
    """`dns/<name in lower case>/<container>/<address in hex>`: a name of a container on the writer's host."""

    container: str
    """Its identity; `weave:extern` for an address outside of containers, `weave:expose` for the host itself."""
    name: str
    """The absolute name as it was registered, in upper and lower case."""
    address: int
    """The address of the name."""
    ttl_s: int
    """How long resolvers may cache it; -1 for the setting of the name server that answers."""
    why: Reason
    """The cause: `attach`, `expose`, `dns-add` or `service`. A name from an attachment is deleted with it."""
    at_ms: int
    """When, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class PortRecord:
    """`srv/<_service._protocol.name in lower case>/<container>/<port>`: where a service of a container listens."""

    container: str
    """As in `NameRecord`."""
    name: str
    """Absolute name of the container, the target of the SRV record."""
    service: str
    """`_http._tcp`."""
    port: int
    """1..65535."""
    priority: int
    """RFC 2782."""
    weight: int
    """RFC 2782."""
    ttl_s: int
    """As in `NameRecord`."""
    at_ms: int
    """When, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class TextRecord:
    """`txt/<name in lower case>/<container>`: the texts of a name."""

    container: str
    """As in `NameRecord`."""
    name: str
    """Absolute."""
    texts: tuple[str, ...]
    """At most 255 bytes each."""
    ttl_s: int
    """As in `NameRecord`."""
    at_ms: int
    """When, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class ServiceRecord:
    """`svc/<name>`: the definition of a service. The highest revision counts, then the highest name of the writer."""

    name: str
    """One label, lower case."""
    revision: int
    """One more than that of the definition it replaces."""
    kind: str
    """`export`: from outside to containers; `import`: from containers to outside; empty: the service was removed."""
    protocol: str
    """`tcp` or `udp`."""
    port: int
    """The port on which it listens, 1..65535."""
    hosts: tuple[str, ...]
    """Peers on which it listens; empty for all."""
    targets: tuple[str, ...]
    """Where it leads, each `host:port`."""
    former: tuple[str, ...]
    """The targets before the last change, which are used until one of `targets` answers."""
    check: str
    """How endpoints are checked, see `core.services.health_checks`."""
    at_ms: int
    """When it was defined, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class EndpointRecord:
    """`ep/<service>/<target>/<address in hex>/<port>`: an endpoint of a service on the writer's host that answers."""

    service: str
    """Name of the service."""
    target: str
    """The target of the service to which it belongs."""
    address: int
    """Its address in the network."""
    prefix: int
    """Prefix length of its subnet."""
    port: int
    """1..65535."""
    at_ms: int
    """Since when, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class WorkloadRecord:
    """`workload/<container>`: what runs in a container on the writer's host, as the orchestrator calls it.

    Labels and ports that do not fit into one fact go on in `workload/<container>/1` and so on, without names.
    """

    namespace: str
    """Kubernetes' namespace of the pod."""
    name: str
    """Name of the pod; another pod may have it later."""
    uid: str
    """Identity of the pod, which no other ever has. For a Docker container it is that of the container."""
    labels: tuple[str, ...]
    """`key=value` each, ascending."""
    ports: tuple[str, ...]
    """Ports that have a name, `http=8080/tcp` each, ascending."""
    at_ms: int
    """When this was last changed, on the writer's wall clock; for people."""


@dataclass(frozen=True, slots=True)
class NodeRecord:
    """`node/self`: the writer is a node of a Kubernetes cluster."""

    cluster: str
    """Identity of the cluster."""
    name: str
    """Name of the node."""
    uid: str
    """Identity of the node; it gets another one when it is deleted and added again."""
    version: int
    """How new the list was in which the writer found itself. Older lists do not prove that the node is gone."""


@dataclass(frozen=True, slots=True)
class KeptRecord:
    """`kept/<key of a fact>`: a fact about what people gave a Docker container, for the container's next start."""

    container: str
    """Its identity."""
    key: str
    """Key of the fact while the container runs."""
    kind: str
    """Kind of the fact."""
    body: bytes
    """Body of the fact. An interface is kept with only those addresses that people asked for."""
    is_own: bool
    """Only for names: the name stands for the container's own address, and changes when the container gets another."""
    ended_ms: int
    """When the container ended, on the writer's wall clock; 0 while it runs."""


@dataclass(frozen=True, slots=True)
class InterfaceRecord:
    """`interface/<container>/<ifname>`: what a container's interface on the writer's host has beside its addresses."""

    network: str
    """Name of the CNI network for which a runtime asked for it; empty if somebody else did."""
    routes: tuple[str, ...]
    """Routes through gateways, each `<CIDR> <address of the gateway>`."""
    mtu: int
    """Its MTU in bytes; 0 for that of the network."""
    limits: tuple[int, ...]
    """Rate and burst in bits of what the container receives, then of what it sends; a rate of 0 is no limit. Empty for
    none at all."""


@dataclass(frozen=True, slots=True)
class PolicyRecord:
    """`policy/<namespace>/<name>`: a network policy. The highest revision counts, then the highest name of the writer.

    The namespace is empty for a ClusterNetworkPolicy. The name is empty for the labels of the namespace itself.
    """

    revision: int
    """One more than that of the policy it replaces."""
    document: str
    """JSON of the object as Kubernetes writes it: kind, apiVersion, metadata and spec. Empty: it was removed."""
    author: str
    """Who applied it, for people: `anna`, or `kubernetes` for a copy of what the API server has."""
    at_ms: int
    """When, on the writer's wall clock; for people."""
    cluster: str = ""
    """Identity of the Kubernetes cluster whose API server has it. Empty if people applied it; 0.2.0 leaves it out."""
    compressed: bytes = b""
    """The whole document by zlib, if it is long. `document` then allows nothing; version 0.2.0 reads only that."""


@dataclass(frozen=True, slots=True)
class EnforcedRecord:
    """`enforced/self`: the network policies that the writer's kernel enforces."""

    digest: str
    """Of all their names and contents, in hex. Hosts with equal digests enforce the same."""


@dataclass(frozen=True, slots=True)
class UnderlayRecord:
    """`underlay/self`: the writer's own addresses, and the size of its packets."""

    addresses: Cidrs
    """Addresses by which other machines know the host. Network policies recognise it by them."""
    mtu_max: int
    """The largest MTU of containers that fits its links to other hosts; 0 if that is unknown, or `--mtu` is set."""
    mtu: int
    """The MTU of its containers, with which its next agent begins."""


@dataclass(frozen=True, slots=True)
class MigrationRecord:
    """`migration/self`: the writer runs the gateway of a migration from Weave Net."""

    remaining: tuple[str, ...]
    """The first of the hosts that still run Weave Net, by nickname."""
    count: int
    """How many such hosts there are."""


Body = (
    PeerRecord
    | LinkRecord
    | ShortIdRecord
    | RingClaim
    | HomeRecord
    | FounderRecord
    | EphemeralRecord
    | SeedPromise
    | SeedAccepted
    | SeedProposal
    | AddressRecord
    | AttachmentRecord
    | TurnRecord
    | UnmaskedRecord
    | ClosedRecord
    | TargetRecord
    | TargetList
    | ForgottenRecord
    | RetiredRecord
    | TakeoverRecord
    | FenceRecord
    | NameRecord
    | PortRecord
    | TextRecord
    | ServiceRecord
    | EndpointRecord
    | KeptRecord
    | WorkloadRecord
    | InterfaceRecord
    | NodeRecord
    | PolicyRecord
    | EnforcedRecord
    | UnderlayRecord
    | MigrationRecord
)

KINDS: dict[str, type[Body]] = {
    "peer.1": PeerRecord,
    "link.1": LinkRecord,
    "id.1": ShortIdRecord,
    "ring.2": RingClaim,
    "home.1": HomeRecord,
    "founder.1": FounderRecord,
    "ephemeral.1": EphemeralRecord,
    "promise.1": SeedPromise,
    "accepted.1": SeedAccepted,
    "proposal.1": SeedProposal,
    "ip.2": AddressRecord,
    "att.2": AttachmentRecord,
    "turn.1": TurnRecord,
    "unmasked.1": UnmaskedRecord,
    "closed.1": ClosedRecord,
    "target.1": TargetRecord,
    "targets.1": TargetList,
    "forgotten.1": ForgottenRecord,
    "retired.2": RetiredRecord,
    "takeover.1": TakeoverRecord,
    "fence.1": FenceRecord,
    "dns.1": NameRecord,
    "srv.1": PortRecord,
    "txt.1": TextRecord,
    "svc.1": ServiceRecord,
    "ep.1": EndpointRecord,
    "kept.1": KeptRecord,
    "workload.1": WorkloadRecord,
    "interface.1": InterfaceRecord,
    "node.1": NodeRecord,
    "policy.1": PolicyRecord,
    "enforced.1": EnforcedRecord,
    "underlay.1": UnderlayRecord,
    "migration.1": MigrationRecord,
}
NAMES: dict[type[Body], str] = {body: name for name, body in KINDS.items()}


def put(key: str, body: Body) -> Change:
    """Return the change that writes `body` under `key`."""
    packed = {name: stored(getattr(body, name)) for name, _, _ in _FIELDS[type(body)]}
    return Change(key, NAMES[type(body)], msgpack.packb(packed))


def gone(key: str, body: type[Body]) -> Change:
    """Return the change that deletes the fact under `key`."""
    return Change(key, NAMES[body], None)


def parse(kind: str, body: bytes) -> Body | None:
    """Parse a body; None if the kind is unknown or the body does not fit it. Never raises.

    Results are cached, because all hosts of a simulation parse the same bodies, and so do views that are rebuilt.
    """
    if KINDS.get(kind) is SeedAccepted:
        return _parse_vote(kind, body)
    return _parse_again(kind, body) if len(body) <= PARSED_SIZE_MAX else _parse(kind, body)


def _parse(kind: str, body: bytes) -> Body | None:
    shape = KINDS.get(kind)
    if shape is None:
        return None
    try:
        values = msgpack.unpackb(body, max_map_len=64, max_array_len=4096, strict_map_key=True)
    except (ValueError, msgpack.UnpackException, RecursionError):
        return None
    if not isinstance(values, dict):
        return None
    arguments = [reader(values.get(name, default)) for name, reader, default in _FIELDS[shape]]
    return None if None in arguments else shape(*arguments)


_parse_again = lru_cache(PARSED_MAX)(_parse)
_parse_vote = lru_cache(VOTES_PARSED_MAX)(_parse)


_FIELDS: dict[type[Body], tuple[tuple[str, Callable[[Any], Any], Any], ...]] = {
    shape: tuple((field.name, READERS[str(field.type)], field.default) for field in fields(shape))
    for shape in KINDS.values()
}
"""Name and reader of every field, in order, and what it means that the field is missing."""

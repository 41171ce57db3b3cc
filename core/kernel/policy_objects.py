"""Defines the data types for the eBPF map entries and the nftables table that enforce network policy.

`core/policy` compiles these objects from policies, labels and addresses, and `datapath/` writes them to the kernel. The
eBPF programs look up a packet's verdict by its protocol, its destination port and two IDs:
- The ID of a set: the group of policies that select the local container, for ingress or for egress.
- The ID of a class: a group of remote addresses that all policies treat alike, like a security identity in Cilium.

Both IDs are content hashes, so a restarted agent computes the IDs that are already in the kernel. No host relies on the
IDs of another host.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import IntEnum
from functools import lru_cache
from typing import NamedTuple, NewType

from core.kernel.stage import Stage

SetId = NewType("SetId", int)
"""32 bits."""
ClassId = NewType("ClassId", int)
"""32 bits."""
NO_SET = SetId(0)
"""No policy selects the container in this direction."""
CLOSED_SET = SetId(0xFFFF_FFFF)
"""It has no rules, so it denies everything, and needs no `EgressFirewall` for that."""
ANY_CLASS = ClassId(0)
"""In a rule: every class that has no rule of its own. For an address: no policy mentions it."""
PUBLISHED_PORTS, EXPORTED_PORTS = ClassId(0xFFFF_FFFF), ClassId(0xFFFF_FFFE)
"""No address has these classes. In an ingress set, their rules list the container's UDP ports that Docker publishes,
and those to which an export forwards. Such a port never opens a flow to a peer that the set denies, or the datagrams of
a banned client would pass as replies to those of its server."""
HOST_RESOLVERS = ClassId(0xFFFF_FFFD)
"""Nor has any address this class. An egress set has a rule for it if it allows some external address, and queries to
the host's DNS servers then need no other rule."""
RELAYED_PORTS = ClassId(0xFFFF_FFFC)
"""Nor this one. In an ingress set, its rules list the container's published ports at which the host's firewall judges
the clients that arrive from the bridge's address (`GuardedPorts`)."""
UNKNOWN_PORTS = ClassId(0xFFFF_FFFB)
"""Nor this one. An ingress set has a rule for it while the container's published ports are unknown. Docker's proxy may
then relay anyone to any port, so no client counts as 127.0.0.1."""
FINAL_DENIALS = ClassId(0xFFFF_FFFA)
"""Nor this one. An egress set has a rule for it on a kernel that clears marks. What the set denies before NAT is then
dropped, because `EgressFirewall` cannot check it afterwards."""
RESERVED_IDS = 0xFFFF_FFF0
"""All sets, and all classes of addresses, have lower IDs."""
ANY_PROTOCOL = 0
"""Every IP protocol, also those without ports, such as ICMP."""
PORT_BITS = 16
Key = tuple[str | int, ...]
"""Identifies a map entry."""


class Coverage(NamedTuple):
    """The directions in which a container's policies also apply to its veth pairs outside the overlay."""

    ingress: bool
    egress: bool


UNCOVERED = Coverage(ingress=False, egress=False)


@dataclass(frozen=True, slots=True)
class PolicyPort:
    """The policy sets of one container interface, in the maps of the eBPF programs on its host side.

    A container without this object has no policies, and others identify it by its address alone. With it, the datapath
    also drops packets with a spoofed source address.

    `core.kernel.plan` creates it before `ContainerLinkUp`, so a new container cannot send or receive before its
    policies apply. Tracked connections are re-evaluated after the driver has written it.
    """

    container: str
    ifname: str
    """Name inside the container, `ethwe`."""
    host_ifname: str
    """The name of the host side, `vethwepl…`."""
    into: SetId
    """The ingress set, which is looked up with the sender's class."""
    out_of: SetId
    """The egress set, which is looked up with the receiver's class. Unless it is `NO_SET` or `CLOSED_SET`, packets
    to the host's network stack are marked for `EgressFirewall`. The driver first creates the routing rule that drops
    marked packets."""
    addresses: tuple[str, ...]
    """Its IP addresses without prefix lengths, IPv4 and IPv6, ascending as text."""
    may_forward: bool = False
    """It may also send from addresses that no container has; see `core.policy.forwarding`."""
    covers_ingress: bool = False
    covers_egress: bool = False
    """See `Coverage`."""
    is_intact: bool = True
    """All the pairs that it covers have their programs, and all its container's pairs may send from its
    `bridge_addresses`. Always True in the desired state."""
    bridge_addresses: tuple[str, ...] = ()
    """Its container's addresses on Docker's bridges, ascending as text. A packet from one of them gets its
    `BridgeClass` only if it comes from that container, so nobody can forge or inherit it."""

    stage = Stage.ADDRESS

    @property
    def coverage(self) -> Coverage:
        return Coverage(self.covers_ingress, self.covers_egress)

    @property
    def key(self) -> tuple[str, ...]:
        return ("policy", self.container, self.ifname)


@dataclass(frozen=True, slots=True)
class EgressRule:
    """Allows or denies egress traffic to a CIDR outside the overlay."""

    is_allowed: bool
    cidr: str
    """`0.0.0.0/0` and `::/0` for every address of a family."""
    protocol: int = ANY_PROTOCOL
    """IP protocol number: 6, 17 or 132."""
    first_port: int = 0
    last_port: int = 65_535
    """Inclusive. A rule for every port has 0 to 65535; so does a rule for any protocol."""


@dataclass(frozen=True, slots=True)
class EgressRules:
    """The egress rules of one set, longest prefix first.

    The first match wins; without a match, the packet is dropped.
    """

    out_of: SetId
    rules: tuple[EgressRule, ...]


@dataclass(frozen=True, slots=True)
class GuardedPorts:
    """The clients that an ingress set admits at consecutive published ports; see `core.policy.proxied_clients`."""

    address: str
    """The host's address; `0.0.0.0` or `::` for all of one family."""
    protocol: int
    host_port: int
    port: int
    """The container's port that belongs to the first of the host's."""
    size: int
    clients: tuple[str, ...]
    """The admitted addresses as `first-last`, ascending, in the family of `address`."""
    admits_host: bool


@dataclass(frozen=True, slots=True)
class EgressFirewall:
    """Enforces policy in the host's network stack: on packets that leave the overlay there, and at published ports.

    It consists of the nftables table `weave-policy`, and with `sources` a routing rule that drops whatever the table
    has not accepted. It exists while it has `sources` or `guarded`. It does not see traffic between containers.

    The table is replaced in one transaction.
    """

    networks: tuple[str, ...]
    """The overlay's IPv4 and IPv6 CIDRs. The eBPF programs check packets to them when they leave the stack."""
    sources: tuple[tuple[str, SetId], ...]
    """The addresses of local containers that have an egress set, ascending. Their packets from any other source address
    are dropped."""
    rules: tuple[EgressRules, ...]
    """Of every set in `sources`, ascending by `out_of`."""
    is_intact: bool = True
    """The table is complete and the routing rule exists. Always True in the desired state."""
    covers_host: bool = False
    """The rules also apply to connections to the host itself. False on a Kubernetes node."""
    guarded: tuple[GuardedPorts, ...] = ()
    """The published ports of local containers that are not open to everyone."""

    stage = Stage.FIREWALL

    @property
    def key(self) -> tuple[str, ...]:
        return ("policy-gate",)


@dataclass(frozen=True, slots=True)
class PolicyRule:
    """A set's verdict for a class, protocol and port prefix, in the LPM trie `rules`, whose key has this field
    order."""

    set_id: SetId
    class_id: ClassId
    protocol: int
    """IP protocol number, or `ANY_PROTOCOL`; then `port` and `port_bits` are 0."""
    port: int
    """The lowest destination port that the rule matches."""
    port_bits: int
    """The prefix length of `port`: 16 for one port, 0 for all."""
    is_allowed: bool

    @property
    def key(self) -> Key:
        return ("rule", self.set_id, self.class_id, self.protocol, self.port, self.port_bits)


@dataclass(frozen=True, slots=True)
class AddressClass:
    """The class of a container's address on any host. An exact match takes precedence over `BlockClass`.

    Two addresses of one container can have different classes, because policies also match CIDRs.
    """

    address: str
    """IPv4 or IPv6."""
    class_id: ClassId

    @property
    def key(self) -> Key:
        return ("address", self.address)


@dataclass(frozen=True, slots=True)
class BridgeClass:
    """The class of a local container's address on one of Docker's bridges.

    It counts only on those bridges, because every host has the same addresses there.
    """

    address: str
    """IPv4 or IPv6."""
    class_id: ClassId

    @property
    def key(self) -> Key:
        return ("bridge", self.address)


@dataclass(frozen=True, slots=True)
class BlockClass:
    """The class of the remaining addresses in a CIDR. The longest prefix wins; the default is `ANY_CLASS`."""

    cidr: str
    class_id: ClassId

    @property
    def key(self) -> Key:
        return ("block", self.cidr)


PolicyEntry = PolicyRule | AddressClass | BridgeClass | BlockClass


@dataclass(frozen=True, slots=True)
class PolicyTables:
    """All entries of the policy maps, in any order.

    There are up to about 50,000 for the whole cluster, so the reconciler reads them once, and then writes only
    differences, as a `PolicyChange`.
    """

    entries: tuple[PolicyEntry, ...]

    stage = Stage.FIREWALL

    @property
    def key(self) -> tuple[str, ...]:
        return ("policy-tables",)


@dataclass(frozen=True, slots=True)
class PolicyChange:
    """An update of the policy maps, during which every packet sees either the old or the new policy.

    The driver writes `written` in order, re-evaluates tracked connections, and then deletes `removed` in order.
    Deleting a missing entry is not an error. The driver stops at the first failure, and stopping at any point is safe:
    the rules of a class or set are added before any address or interface refers to it, and are removed after the last
    reference.
    """

    written: tuple[PolicyEntry, ...]
    """New and changed entries. Rules come before addresses and blocks, and deny rules before allow rules."""
    removed: tuple[PolicyEntry, ...]
    """The entries with their old values."""

    stage = Stage.FIREWALL

    @property
    def key(self) -> tuple[str, ...]:
        return ("policy-tables",)


class DropReason(IntEnum):
    """Why a packet was dropped without a verdict of a policy. The values are `enum reason` in `bpf/policy.h`."""

    FOREIGN_ADDRESS = 2
    HOSTS_MAC = 3
    NOT_IP = 4
    UNREADABLE = 5
    NO_CONNECTION = 6
    OVERLAY_ADDRESS = 7


@dataclass(frozen=True, slots=True)
class PolicyDrop:
    """A counter of packets dropped by policy, for one source, destination, protocol and port.

    The driver keeps the most recent ones.
    """

    set_id: SetId
    """The set that denied them. `NO_SET` with `is_into` stands for `GuardedPorts`, and the host is the destination."""
    is_into: bool
    """True if the receiver's ingress set denied them, False if the sender's egress set did."""
    source: str
    """IP address."""
    destination: str
    """IP address; behind a service, that of the endpoint."""
    protocol: int
    port: int
    """Destination port; 0 if the protocol has none."""
    packets: int
    age_ms: int
    """The time since the last drop."""
    reason: int = 0
    """A `DropReason`; 0 if the set has denied them."""
    interface: str = ""
    """With a reason, an address of the container at whose interface they were dropped; empty if it is unknown."""


def needs_egress_firewall(out_of: SetId) -> bool:
    """Return whether an egress set leaves some verdicts to `EgressFirewall`."""
    return out_of not in (NO_SET, CLOSED_SET)


def verdict(rules: Mapping[Key, PolicyRule], set_id: SetId, class_id: ClassId, protocol: int, port: int) -> bool:
    """Return whether a set allows a packet, exactly as the eBPF programs decide it.

    `NO_SET` allows everything. Otherwise the set's rules for the remote address's class are tried first, and then its
    rules for `ANY_CLASS`. In each step, the longest port prefix wins. If no rule matches, the packet is dropped, so a
    set without rules denies everything. `protocol` is never `ANY_PROTOCOL`.
    """
    if set_id == NO_SET:
        return True
    for candidate in dict.fromkeys((class_id, ANY_CLASS)):
        for prefix in _port_prefixes(protocol, port):
            rule = rules.get(("rule", set_id, candidate, *prefix))
            if rule is not None:
                return rule.is_allowed
    return False


@lru_cache
def _port_prefixes(protocol: int, port: int) -> tuple[tuple[int, int, int], ...]:
    """Return the protocol, first port and prefix length of the rules that could match a port, the longest first."""
    prefixes = ((protocol, port >> bits << bits, PORT_BITS - bits) for bits in range(PORT_BITS + 1))
    return (*prefixes, (ANY_PROTOCOL, 0, 0))

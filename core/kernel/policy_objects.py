"""What the kernel holds for network policy, as data.

`core/policy` computes these objects from policies, labels and addresses; `datapath/` writes, reads and removes them. A
packet is decided by two numbers:

- A **set** stands for all policies that select a container in one direction. `NO_SET`: none does, everything passes.
- A **class** stands for all addresses that no policy in force tells apart. `ANYBODY`: no policy speaks of them. Two
  addresses of one container may have different classes, because policies speak of addresses, too.

`verdict` below says how: the rule of the set for the class, else its rule for anybody, else the packet is dropped. So a
set without rules lets nothing pass. A rule that names a port wins over one that does not.

Both numbers come from the contents of what they stand for. Other contents have other numbers, and a restarted agent
computes those that the kernel holds already. They mean nothing on other hosts.

Three groups of objects, by the way they are written:

- `PolicyPort` is one object of an attachment among others: `core.kernel.plan` creates it before `EndpointUp`. So a new
  container neither sends nor receives before its policies apply.
- `EgressFirewall` is one object of the host: the whole nftables table, replaced in one transaction.
- `PolicyEntry` is a line of a table for the whole cluster, perhaps 50,000. The reconciler has them read once, as
  `PolicyTables`, and from then on writes what changes, as a `PolicyChange`.

Every packet meets the old policy or the new one, because rules exist before anybody has the class or the set that they
speak of, and go after nobody has it any longer. The driver writes a `PolicyChange` in the given order and stops at the
first failure; every prefix is safe.

Connections that the kernel remembers are judged anew after each change: after the entries of a `PolicyChange` are
written, and after a `PolicyPort` is.

How the driver learns of them: `execute(Op(CHANGE, PolicyChange))` writes the tables, and `observe_scope` of a part with
`has_policy` returns one `PolicyTables`. `policy_drops() -> tuple[PolicyDrop, ...]` says what was dropped.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NewType

from core.kernel.stage import Stage

SetId = NewType("SetId", int)
"""32 bits."""
ClassId = NewType("ClassId", int)
"""32 bits."""
NO_SET = SetId(0)
"""No policy selects the container in this direction."""
ANYBODY = ClassId(0)
"""In a rule: whoever has no rule of their own. Of an address: no policy speaks of it."""
ANY_PROTOCOL = 0
"""Every IP protocol, also those without ports, such as ICMP."""
PORT_BITS = 16
Key = tuple[str | int, ...]
"""Says which entry of the tables it is."""


@dataclass(frozen=True, slots=True)
class PolicyPort:
    """The policies of one container's interface, in the maps of the programs on its outer end.

    A container without this object has no policies, and is known to others by its address alone. The driver also drops
    what the container sends from an address that is not its own.
    """

    container: str
    ifname: str
    """Name inside the container, `ethwe`."""
    host_ifname: str
    """Outer name, `vethwepl…`."""
    into: SetId
    """Decides what it may receive, by the class of the sender."""
    out_of: SetId
    """Decides what it may send, by the class of the receiver. Unless this is `NO_SET`, what the container sends to this
    host's stack is marked for `EgressFirewall`. The driver creates the routing rule that drops marked packets first."""
    addresses: tuple[str, ...]
    """Its IP addresses without prefix lengths, IPv4 and IPv6, ascending as text."""

    stage = Stage.ADDRESS

    @property
    def key(self) -> tuple[str, ...]:
        return ("policy", self.container, self.ifname)


@dataclass(frozen=True, slots=True)
class EgressRule:
    """What containers may send, or may not, to addresses outside the network."""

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
    """The rules of one set for addresses outside. The first that matches decides; if none does, the packet is dropped.
    Smaller blocks come first."""

    out_of: SetId
    rules: tuple[EgressRule, ...]


@dataclass(frozen=True, slots=True)
class EgressFirewall:
    """Policy for packets that leave the network through this host's stack: nftables table `weave-policy`, and a routing
    rule that drops whatever this table has not allowed.

    There is one while any container here has an `out_of`. Packets between containers are not its business.
    """

    networks: tuple[str, ...]
    """CIDRs of the network, IPv4 and IPv6. Packets to them are judged by the programs, where they leave the stack."""
    sources: tuple[tuple[str, SetId], ...]
    """Addresses of containers here whose `out_of` is not `NO_SET`, ascending. Everything else that such a container
    sends is dropped."""
    rules: tuple[EgressRules, ...]
    """Of every set in `sources`, ascending by `out_of`."""
    is_whole: bool = True
    """The table is complete and the routing rule exists. The desired state never says False."""

    stage = Stage.GUARD

    @property
    def key(self) -> tuple[str, ...]:
        return ("policy-gate",)


@dataclass(frozen=True, slots=True)
class PolicyRule:
    """Whether a set lets a class pass, for some ports of a protocol. Map `rules`, a trie in this order of fields."""

    set_id: SetId
    class_id: ClassId
    protocol: int
    """IP protocol number, or `ANY_PROTOCOL`; then `port` and `port_bits` are 0."""
    port: int
    """Lowest destination port that the rule speaks of."""
    port_bits: int
    """How many leading bits of `port` count: 16 for one port, 0 for all."""
    is_allowed: bool

    @property
    def key(self) -> Key:
        return ("rule", self.set_id, self.class_id, self.protocol, self.port, self.port_bits)


@dataclass(frozen=True, slots=True)
class AddressClass:
    """The class of a container's address, on any host. Map of single addresses; it wins over `BlockClass`."""

    address: str
    """IPv4 or IPv6."""
    class_id: ClassId

    @property
    def key(self) -> Key:
        return ("address", self.address)


@dataclass(frozen=True, slots=True)
class BlockClass:
    """The class of all other addresses in a block. The longest prefix wins; without any, an address is `ANYBODY`."""

    cidr: str
    class_id: ClassId

    @property
    def key(self) -> Key:
        return ("block", self.cidr)


PolicyEntry = PolicyRule | AddressClass | BlockClass


@dataclass(frozen=True, slots=True)
class PolicyTables:
    """Everything that the tables hold, in any order."""

    entries: tuple[PolicyEntry, ...]

    stage = Stage.GUARD

    @property
    def key(self) -> tuple[str, ...]:
        return ("policy-tables",)


@dataclass(frozen=True, slots=True)
class PolicyChange:
    """A step from one state of the tables to the next. First `written`, from left to right; then flows are judged anew;
    then `removed`, from left to right. An entry to remove may be gone already."""

    written: tuple[PolicyEntry, ...]
    """New entries, and entries with another value under the same key. Rules come before addresses and blocks, and rules
    that deny before rules that allow."""
    removed: tuple[PolicyEntry, ...]
    """Entries as they were."""

    stage = Stage.GUARD

    @property
    def key(self) -> tuple[str, ...]:
        return ("policy-tables",)


@dataclass(frozen=True, slots=True)
class PolicyDrop:
    """Packets that policy has dropped, one object for each sender, receiver, protocol and port. The driver keeps the
    latest."""

    set_id: SetId
    """The set that did not let them pass."""
    is_into: bool
    """It was the receiver's `into`; otherwise the sender's `out_of`."""
    source: str
    """IP address."""
    destination: str
    """IP address; behind a service, that of the endpoint."""
    protocol: int
    port: int
    """Destination port; 0 if the protocol has none."""
    packets: int
    age_ms: int
    """Since the last of them."""


def verdict(rules: Mapping[Key, PolicyRule], set_id: SetId, class_id: ClassId, protocol: int, port: int) -> bool:
    """Say whether a packet to a port passes a set, as the programs decide it. `protocol` is never `ANY_PROTOCOL`."""
    if set_id == NO_SET:
        return True
    for who in dict.fromkeys((class_id, ANYBODY)):
        prefixes = ((protocol, port >> bits << bits, PORT_BITS - bits) for bits in range(PORT_BITS + 1))
        for prefix in (*prefixes, (ANY_PROTOCOL, 0, 0)):
            found = rules.get(("rule", set_id, who, *prefix))
            if found is not None:
                return found.is_allowed
    return False

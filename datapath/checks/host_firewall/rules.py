"""A common model of iptables and nftables rules, and of the packets that they match. It performs no I/O.

A packet is only partly known, and a rule may be only partly understood. A condition therefore evaluates to True, False,
or None if both are possible.
"""

import ipaddress
import socket
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto

ALL_BITS = -1
STATES = {"invalid": 1, "established": 2, "related": 4, "new": 8, "untracked": 64}
"""Source: `NF_CT_STATE_BIT`, linux/netfilter/nf_conntrack_common.h."""
TCP_FLAGS = {"fin": 1, "syn": 2, "rst": 4, "psh": 8, "ack": 16, "urg": 32, "ecn": 64, "cwr": 128}
PROTOCOLS = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP, "esp": socket.IPPROTO_ESP}
OTHER_PROTOCOL = 255
"""Stands for every named protocol that is not in `PROTOCOLS`."""


class Field(Enum):
    """A property of a packet. Interfaces and types are strings, and all others are numbers."""

    VERSION = auto()
    PROTOCOL = auto()
    SOURCE = auto()
    DESTINATION = auto()
    SOURCE_PORT = auto()
    DESTINATION_PORT = auto()
    TCP_FLAGS = auto()
    IN_INTERFACE = auto()
    OUT_INTERFACE = auto()
    DESTINATION_TYPE = auto()
    """The type of the route to the destination: `local`, `unicast` and so on."""
    PACKET_TYPE = auto()
    """The type of the link-layer destination: `host`, `broadcast` or `multicast`."""
    HAS_REVERSE_PATH = auto()
    IS_BRIDGED = auto()
    MARK = auto()
    STATE = auto()
    IS_DNAT = auto()
    ORIGINAL_PORT = auto()
    """The connection's destination port before DNAT."""
    ORIGINAL_DESTINATION = auto()
    """The connection's destination address before DNAT."""


Value = range | str
"""A range of numbers or addresses, or a name. In a rule, a name that ends with `*` is a prefix."""
Packet = Mapping[Field, tuple[Value, ...]]
"""The possible values of each field. A missing field may have any value."""


@dataclass(frozen=True, slots=True)
class Match:
    """Holds if a field has one of these values after masking."""

    field: Field
    values: tuple[Value, ...]
    mask: int = ALL_BITS


@dataclass(frozen=True, slots=True)
class Not:
    """Holds if its condition does not."""

    condition: Condition


@dataclass(frozen=True, slots=True)
class AnyOf:
    """Holds if all conditions of at least one alternative do."""

    alternatives: tuple[tuple[Condition, ...], ...]


class Opaque(Enum):
    """A condition that cannot be evaluated. It is never nested in another."""

    VARIABLE = auto()
    """It selects clients or moments by design, as a ban list or a rate limit does."""
    UNSUPPORTED = auto()


Condition = Match | Not | AnyOf | Opaque


class Verdict(Enum):
    """An action that ends a chain."""

    ACCEPT = auto()
    DROP = auto()
    RETURN = auto()
    UNKNOWN = auto()
    """Anything may happen to the packet, for example in a userspace queue or after DNAT."""


@dataclass(frozen=True, slots=True)
class Jump:
    """Continues in another chain of the table."""

    chain: str
    is_goto: bool = False


@dataclass(frozen=True, slots=True)
class Overwrite:
    """Changes some bits of a field, which are unknown from then on."""

    field: Field
    mask: int = ALL_BITS


Action = Verdict | Jump | Overwrite


@dataclass(frozen=True, slots=True)
class Rule:
    """An action that applies if all conditions hold."""

    conditions: tuple[Condition, ...]
    action: Action
    chain: str
    label: str
    """Identifies the rule in a message."""


@dataclass(frozen=True, slots=True)
class BaseChain:
    """A chain that is attached to a netfilter hook."""

    name: str
    hook: str
    priority: int
    policy: Verdict
    is_nat: bool = False


@dataclass(frozen=True, slots=True)
class Table:
    """A table of iptables or nftables."""

    family: str
    name: str
    program: str
    """The program that manages it: `nft`, `iptables-legacy` and so on."""
    base_chains: tuple[BaseChain, ...]
    chains: Mapping[str, tuple[Rule, ...]]

    @property
    def label(self) -> str:
        """Identifies the table in a message."""
        if self.program == "nft":
            return f"nftables table {self.family} {self.name}"
        return f"{self.program} table {self.name}"


@dataclass(frozen=True, slots=True)
class Ruleset:
    """The firewall rules of other programs."""

    tables: tuple[Table, ...]
    unreadable: tuple[str, ...] = ()
    """A message for each part that could not be read."""


def exactly(number: int) -> tuple[range]:
    """Return the values of a field that has only this one."""
    return (range(number, number + 1),)


def address_range(text: str) -> range:
    """Return the numbers of an address, a CIDR or `first-last`. Raises: ValueError."""
    first, _, last = text.partition("-")
    if last:
        return range(int(ipaddress.ip_address(first)), int(ipaddress.ip_address(last)) + 1)
    network = ipaddress.ip_network(text, strict=False)
    if "." in text.partition("/")[2]:
        # iptables prints a dotted mask only if it is not a prefix. Python would take some of those for host masks.
        raise ValueError(f"{text} is not a contiguous range")
    return range(int(network[0]), int(network[-1]) + 1)


def protocol_number(name: str) -> int:
    """Return the number of a protocol, which is printed as a name only if /etc/protocols lists it."""
    return int(name) if name.isdigit() else PROTOCOLS.get(name, OTHER_PROTOCOL)


def has_any_bit(field: Field, bits: int) -> Condition:
    """Return the condition that at least one of these bits is set."""
    return Not(Match(field, exactly(0), bits))


def all_hold(conditions: Iterable[Condition], packet: Packet, unknown_bits: Mapping[Field, int]) -> bool | None:
    """Return whether a packet meets all conditions; None if it may. `unknown_bits` override the packet's values."""
    result: bool | None = True
    for condition in conditions:
        holds = _holds(condition, packet, unknown_bits)
        if holds is False:
            return False
        if holds is None:
            result = None
    return result


def _holds(condition: Condition, packet: Packet, unknown_bits: Mapping[Field, int]) -> bool | None:
    match condition:
        case Match(field=field, mask=mask) if field in packet and not mask & unknown_bits.get(field, 0):
            results = {_is_among(value, condition) for value in packet[field]}
            return results.pop() if len(results) == 1 else None
        case Not(negated):
            holds = _holds(negated, packet, unknown_bits)
            return None if holds is None else not holds
        case AnyOf(alternatives):
            results = {all_hold(alternative, packet, unknown_bits) for alternative in alternatives}
            if True in results:
                return True
            return None if None in results else False
    return None


def _is_among(value: Value, match: Match) -> bool | None:
    if isinstance(value, str):
        names = (name for name in match.values if isinstance(name, str))
        return any(value.startswith(name[:-1]) if name.endswith("*") else value == name for name in names)
    if match.mask != ALL_BITS:
        if value.stop - value.start > 1:
            return None
        (value,) = exactly(value.start & match.mask)
    spans = (span for span in match.values if isinstance(span, range))
    overlapping = [span for span in spans if span.start < value.stop and value.start < span.stop]
    if any(span.start <= value.start and value.stop <= span.stop for span in overlapping):
        return True
    return None if overlapping else False

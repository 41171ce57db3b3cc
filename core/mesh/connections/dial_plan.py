"""The result of `dial_rules`: whom this host dials, at which addresses, and why. `weave why` prints these texts."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from core.types import HostPort, PeerName


class Rule(Enum):
    """Why an address is dialled."""

    TARGET = "that is a configured target"
    NODE = "Kubernetes lists a node there"
    DISCOVERY = "other hosts see it there (discovery)"
    RETURN = "a private link is preferred to the current public one"
    REMEMBERED = "that is the remembered address of its latest link"
    LAN = "that address is on this host's LAN"
    PUBLIC = "it publishes that public address"


class Exclusion(Enum):
    """Why a peer is dialled at fewer addresses, or at none."""

    NO_DISCOVERY = "this host runs with --no-discovery"
    REVOKED = "it was revoked"
    REMOVED = "it was removed from the network"
    SEPARATED = "'weave forget' has separated it from this host"
    CATCHING_UP = "this host is still catching up with its peers"
    FORGOTTEN = "one of the two hosts has run 'weave forget' for the other"
    DELETED_NODE = "its Kubernetes node was deleted"


class TargetDial(NamedTuple):
    """An address at which any peer may respond."""

    rule: Rule
    target: str
    """`host[:port]`, as typed or discovered."""
    peer: PeerName | None
    """The peer that is thought to be there."""
    is_served: bool = False
    """It is not dialled for now, because this is a large network, and its peer is reachable over other links."""


class MemberDial(NamedTuple):
    """An address that may belong to another machine, so that only one member may respond."""

    rule: Rule
    address: HostPort
    peer: PeerName
    turn: int = 0
    """How many other addresses of the member get a head start."""
    by_shared_subnet: bool = False
    """As in `LinkRecord`."""
    is_proven: bool = False
    """It is a private address that has worked before, or that the operator has configured."""


@dataclass(frozen=True, slots=True)
class DialPlan:
    """The addresses to dial, in the order of the rules. Only `Rule.RETURN` applies while their peer has a session."""

    targets: tuple[TargetDial, ...] = ()
    members: tuple[MemberDial, ...] = ()
    excluded: Mapping[PeerName, Exclusion] = field(default_factory=dict)
    is_sparse: bool = False
    """The network is large, so only selected peers are dialled."""

    def separated(self) -> Iterator[PeerName]:
        """Yield the peers from which `weave forget` has separated this host."""
        return (peer for peer, why in self.excluded.items() if why is Exclusion.SEPARATED)

    def addresses_of(self, peer: PeerName) -> list[tuple[str, Rule]]:
        """Return where a peer is dialled, and by which rule. O(addresses)."""
        return [
            *((dial.target, dial.rule) for dial in self.targets if dial.peer == peer and not dial.is_served),
            *((str(dial.address), dial.rule) for dial in self.members if dial.peer == peer),
        ]

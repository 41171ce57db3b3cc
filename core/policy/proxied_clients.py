"""Computes which clients a container's ingress policies admit at the host ports that Docker publishes for it.

Docker's userland proxy connects to the container from the bridge's address, whoever its client is. So does a connection
that the host forwards and masquerades, as for a tailnet. The eBPF programs cannot tell these clients apart, so the
host's firewall judges them while their addresses are known (`datapath/firewall/published_clients.py`).

Only `ipBlock`s and rules without peers match there. The firewall does not see from which container a packet comes.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from core.containers.published_ports import PublishedRange, is_loopback
from core.kernel.policy_objects import PORT_BITS
from core.policy.coverage import LOCALHOST
from core.policy.equivalence_classes import ALL_IPV4, IPV6_END, Classes
from core.policy.model import PROTOCOLS, Block, Policy
from core.policy.outside import block_edges
from core.policy.rule_index import RuleIndex
from core.policy.verdicts import NamedPort, PeerIdentity, Verdict, verdicts
from core.types import Address, is_v4, subnet_of

IPV4_LOOPBACK = subnet_of("127.0.0.0/8")
CACHED_MAX = 256
"""The groups of policies whose verdicts are kept. A group may name thousands of blocks."""
Verdicts = tuple[Verdict, ...]


class Admission(NamedTuple):
    """Who may connect to some consecutive published ports."""

    ports: PublishedRange
    clients: tuple[tuple[Address, Address], ...]
    """The ranges `[lo, hi)` of the admitted addresses in the family of `ports`, ascending."""
    admits_host: bool
    """Whether the host's own programs are admitted, which count as 127.0.0.1."""


class _Span(NamedTuple):
    lo: Address
    hi: Address
    verdicts: Verdicts


class ClientRules:
    """The verdicts of one group of ingress policies on clients that only their addresses identify."""

    def __init__(self, policies: tuple[Policy, ...], own_ports: tuple[NamedPort, ...]) -> None:
        rules = [rule for policy in policies for rule in policy.ingress or ()]
        classes, index = Classes(), RuleIndex(policies, is_into=True)
        for block in dict.fromkeys(peer for rule in rules for peer in rule.peers or () if isinstance(peer, Block)):
            classes.add_peer(block)

        def verdicts_on(identity: PeerIdentity) -> Verdicts:
            return verdicts(index.policies_for(identity.matched), identity, own_ports, is_into=True)

        self._anonymous = verdicts_on(PeerIdentity())
        self._host = verdicts_on(classes.by_blocks(LOCALHOST))
        fixed_edges = (0, ALL_IPV4.lo, IPV4_LOOPBACK.lo, IPV4_LOOPBACK.hi, ALL_IPV4.hi, IPV6_END)
        edges = sorted({*block_edges(rules), *map(Address, fixed_edges)})
        # A client elsewhere that claims a loopback address has forged it.
        bounds = ((lo, hi) for lo, hi in pairwise(edges) if lo not in IPV4_LOOPBACK)
        self._spans = [_Span(lo, hi, verdicts_on(classes.by_blocks(lo))) for lo, hi in bounds]
        self._distinct = tuple(dict.fromkeys((self._anonymous, self._host, *(span.verdicts for span in self._spans))))

    @property
    def singles_out_host(self) -> bool:
        """Whether the host's own programs get other verdicts than a client whose address is unknown."""
        return self._host != self._anonymous

    def admissions(self, published: tuple[PublishedRange, ...]) -> list[Admission]:
        """Return those of a container's published ports that are not open to everyone.

        A container that publishes ports only on loopback has none, because no other client gets there.
        """
        if all(is_loopback(ports.address) for ports in published):
            return []
        return [admission for ports in published for admission in self._admissions_at(ports)]

    def _admissions_at(self, ports: PublishedRange) -> Iterator[Admission]:
        protocol = PROTOCOLS[ports.protocol.upper()]
        for part in ports.split(self._port_edges(protocol)):
            is_allowed = {each: _allows(each, protocol, part.port) for each in self._distinct}
            if all(is_allowed.values()):
                continue
            spans = () if is_loopback(part.address) else self._spans
            admitted = (span for span in spans if is_allowed[span.verdicts] and is_v4(span.lo) == is_v4(part.address))
            yield Admission(part, _merged(admitted), admits_host=is_allowed[self._host])

    def _port_edges(self, protocol: int) -> Iterator[int]:
        """Yield the ports at which some verdict may change."""
        for each in self._distinct:
            for its_protocol, first, bits, _ in each:
                if its_protocol == protocol:
                    yield from (first, first + (1 << PORT_BITS - bits))


@lru_cache(maxsize=CACHED_MAX)
def client_rules(policies: tuple[Policy, ...], own_ports: tuple[NamedPort, ...]) -> ClientRules:
    """Return the rules of the policies that select a container, in the order of evaluation, and its named ports."""
    return ClientRules(policies, own_ports)


def relayed_ports(admissions: Iterable[Admission]) -> tuple[tuple[int, int, int], ...]:
    """Return the container's ports at which the firewall's verdict counts: protocol, first and last port, ascending."""
    admitting = (it.ports for it in admissions if it.clients or it.admits_host)
    reachable = (ports for ports in admitting if not is_loopback(ports.address))
    return tuple(sorted({(PROTOCOLS[it.protocol.upper()], it.port, it.port + it.size - 1) for it in reachable}))


def _allows(port_verdicts: Verdicts, protocol: int, port: int) -> bool:
    (_, _, _, default), *exceptions = port_verdicts
    for its_protocol, first, bits, is_allowed in exceptions:
        if its_protocol == protocol and first <= port < first + (1 << PORT_BITS - bits):
            return is_allowed
    return default


def _merged(spans: Iterable[_Span]) -> tuple[tuple[Address, Address], ...]:
    ranges: list[tuple[Address, Address]] = []
    for span in spans:
        if ranges and ranges[-1][1] == span.lo:
            ranges[-1] = (ranges[-1][0], span.hi)
        else:
            ranges.append((span.lo, span.hi))
    return tuple(ranges)

"""Finds the ports that are open between containers, for views that ask about all pairs: the web UI and the previews.

Every verdict is that of `Paths.policy_outcome`. This module only avoids asking for the same one twice:

* Containers that no policy distinguishes form one `Party` (`groups`).
* A connection must pass the client's egress policies and the server's ingress policies, so these two sides are asked
  separately. A side gives the same verdict on all peers that match the same entries of its rules.
* A side also gives the same verdict on all ports that match the same rules.

The verdicts therefore grow with the number of rules, and not with the number of pairs.
"""

from bisect import bisect_right
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from core.attach.exposure import exposed_addresses
from core.ordered_set import OrderedSet
from core.policy.budget import Budget
from core.policy.coverage import LOCALHOST
from core.policy.explain import Port
from core.policy.model import Policy, Rule
from core.policy.outside import block_edges
from core.policy.samples import outside_addresses, port_ranges
from core.policy.verdicts import NamedPort, has_port
from core.types import Address, Subnet, address_text, is_v4, subnet_of
from core.views.paths.groups import Group, grouped
from core.views.paths.known_containers import KnownContainer
from core.views.paths.obstacles import Path
from core.views.paths.paths import Paths
from core.views.paths.port_sets import PortRange, PortSet, intersection, port_set, ranges_of
from core.views.paths.verdict import PASSING, Outcome

VERDICT_STEPS = 100
"""The cost of a verdict, apart from that of its rules."""
OPEN = (*PASSING, Outcome.UNKNOWN)
"""A view must not call a port closed that may be open."""
FAMILIES = {True: subnet_of("0.0.0.0/0"), False: subnet_of("::/0")}
"""By `is_v4`."""


@dataclass(slots=True, eq=False)
class Party:
    """Containers that no policy distinguishes, or one overlay address of a host. It equals only itself."""

    members: Group
    accepts_connections: bool = True
    """False for an address that a host has only for services."""
    sides: dict[bool, _Side] = field(default_factory=dict)
    """By `is_into`."""
    identities: dict[bool, frozenset[int] | None] = field(default_factory=dict)
    """The entries of rules that match it, by their `is_into`; None if that differs between its addresses."""
    named_ports: tuple[NamedPort, ...] = ()


class ExternalRange(NamedTuple):
    """The addresses in `[lo, hi)` that are outside the overlay, and the ports that are open for them."""

    lo: Address
    hi: Address
    ports: PortSet


@dataclass(slots=True, eq=False)
class _Side:
    """The policies that select some containers in one direction."""

    policies: tuple[Policy, ...]
    rules: list[Rule]
    entries: frozenset[int]
    """The digests of the peers of its rules."""
    paths: Paths
    """The network under only these policies, and only in this direction."""
    open_ports: dict[Hashable, PortSet] = field(default_factory=dict)


class Reachability:
    """The containers of a snapshot. Every method may raise `BudgetSpent`. None considers their states."""

    def __init__(self, paths: Paths, budget: Budget) -> None:
        """O(containers, and the size of all policies)."""
        self._paths, self._budget = paths, budget
        self._tables = paths.snapshot.policy.tables
        attached = OrderedSet(it for it in paths.containers if it.interfaces)
        groups = grouped((paths,), attached, (True, False))
        self.containers = [Party(group) for group in groups if group[0] in attached]
        """All that are attached, apart from sidecars."""
        self._parties = {member: party for party in self.containers for member in party.members}
        self._hosts = list(self._host_addresses())
        self._on_link: dict[Hashable, list[Party]] = {}
        for party in self.containers:
            for link in party.members[0].links:
                self._on_link.setdefault(link, []).append(party)
        self._sides: dict[Hashable, _Side] = {}
        self._intersections: dict[tuple[PortSet, PortSet], PortSet] = {}

    def party_of(self, container: KnownContainer) -> Party | None:
        """Return the party of a container, or of a sidecar's owner; None if it is not attached."""
        return self._parties.get(container.network_owner)

    def policies(self, party: Party, *, is_into: bool) -> tuple[Policy, ...]:
        """Return the policies that select some containers in one direction."""
        return self._side(party, is_into).policies

    def neighbours(self, party: Party) -> list[Party]:
        """Return the containers that share a network with some others, including these unless there is only one."""
        found = dict.fromkeys(other for link in party.members[0].links for other in self._on_link[link])
        self._budget.spend(len(found))
        if len(party.members) == 1:
            del found[party]
        return list(found)

    def hosts(self, party: Party, *, is_into: bool) -> list[Party]:
        """Return the hosts' addresses that share a network with some containers.

        No ingress policy applies to a container's own host, so a host is a client only of those on other hosts.
        """
        self._budget.spend(2 * len(self._hosts))
        near = [it for it in self._hosts if any(map(party.members[0].reaches, it.members[0].interfaces))]
        if is_into:
            return [it for it in near if _representative(party, it.members[0]).peer != it.members[0].peer]
        return [it for it in near if it.accepts_connections]

    def open_ports(self, own: Party, other: Party, *, is_into: bool) -> PortSet:
        """Return the ports that are open from a neighbour or a host (`is_into`), or to it, on any shared network."""
        near = self._passed(own, other, is_into)
        if near == ():
            return ()
        far = None if near is None else self._passed(other, own, not is_into)
        if near is None or far is None:
            paths = self._between(*((other, own) if is_into else (own, other)))
            return port_set(item for path in paths for item in self._on_one_path(own, other, path, is_into))
        self._budget.spend(3)
        return self._intersection(near, far)

    def external_ranges(self, party: Party, *, is_into: bool) -> list[ExternalRange]:
        """Return the addresses outside the overlay with open ports, as the containers see them, ascending."""
        side, container = self._side(party, is_into), party.members[0]
        self._budget.spend(VERDICT_STEPS + (1 + len(side.entries)) * (20 + len(self._paths.manual_subnets)))
        found: list[ExternalRange] = []
        for is_ipv4 in OrderedSet(map(is_v4, container.addresses)):
            # IPv4 addresses are a block within those of IPv6.
            edges = [edge for edge in block_edges(side.rules) if is_ipv4 or edge > FAMILIES[True].hi]
            previous: PortSet = ()
            for span, path in self._external_paths(party, edges, is_into=is_into, is_ipv4=is_ipv4):
                lo, hi = _bounds(edges, span, FAMILIES[is_ipv4])
                ports = self._ask(side, path, party.named_ports if is_into else ())
                if ports and ports == previous:
                    # The addresses in between, if any, are not external.
                    found[-1] = found[-1]._replace(hi=hi)
                elif ports:
                    found.append(ExternalRange(lo, hi, ports))
                previous = ports
        return found

    # Two ends.

    def _passed(self, own: Party, other: Party, is_into: bool) -> PortSet | None:
        """Return the ports that one side lets pass; None if that may differ between the paths of the pair."""
        side = own.sides.get(is_into) or self._side(own, is_into)
        if not other.identities:
            self._identify(other)
        identity = other.identities[is_into]
        if identity is None or _is_local(own, other):
            return None
        named_ports = own.named_ports if is_into else other.named_ports
        key = (identity & side.entries, named_ports)
        ports = side.open_ports.get(key)
        if ports is None:
            path, *_ = self._between(*((other, own) if is_into else (own, other)))
            ports = side.open_ports[key] = self._ask(side, path, named_ports)
        return ports

    def _on_one_path(self, own: Party, other: Party, path: Path, is_into: bool) -> PortSet:
        named_ports = (own if is_into else other).named_ports
        sides = self._side(own, is_into), self._side(other, not is_into)
        return self._intersection(*(self._ask(side, path, named_ports) for side in sides))

    def _between(self, client: Party, server: Party) -> list[Path]:
        if not client.members[0].is_container:
            return self._paths.between(client.members[0], _representative(server, client.members[0]))
        if not server.members[0].is_container:
            return self._paths.between(_representative(client, server.members[0]), server.members[0])
        # Within one party, the first and the last are different containers.
        return self._paths.between(client.members[0], server.members[-1])

    def _intersection(self, one: PortSet, other: PortSet) -> PortSet:
        common = self._intersections.get((one, other))
        if common is None:
            self._budget.spend(len(one) * len(other))
            common = self._intersections[one, other] = intersection(one, other)
        return common

    # External addresses.

    def _external_paths(
        self, party: Party, edges: Sequence[Address], *, is_into: bool, is_ipv4: bool
    ) -> list[tuple[int, Path]]:
        """Return a path for each span between two edges that has external addresses, with its number, ascending."""
        paths, container = self._paths, party.members[0]
        config, rules = paths.snapshot.context.config, self._side(party, is_into).rules
        samples = outside_addresses(config, rules, paths.manual_subnets, is_ipv4=is_ipv4)
        by_span: dict[int, Path] = {}
        # A host has its published ports and its own containers, so it represents no other machine.
        for address in sorted(samples, key=lambda it: bool(paths.host_at(it))):
            span = bisect_right(edges, address)
            if span not in by_span:
                (machine,) = paths.at(address)
                member = next((it for it in party.members if it.peer != paths.host_at(address)), container)
                by_span[span] = self._by_address(machine, member) if is_into else paths.path(member, machine)
        if is_into and is_ipv4 and container.record and container.record.bridges:
            (localhost,) = paths.at(LOCALHOST)
            proxied = replace(paths.path(localhost, container), host_bridge=container.record.bridges[0])
            by_span.setdefault(bisect_right(edges, LOCALHOST), proxied)
        return sorted(by_span.items())

    def _by_address(self, machine: KnownContainer, container: KnownContainer) -> Path:
        """A container's name would mean its published ports."""
        return self._paths.path(machine, container, address_text(container.addresses[0]))

    # One side.

    def _ask(self, side: _Side, path: Path, named_ports: tuple[NamedPort, ...]) -> PortSet:
        """Return the ports that a side lets pass on one path. `named_ports` are the server's."""
        size = sum(1 + len(rule.ports) for rule in side.rules)
        alike: dict[tuple[bool, ...], tuple[Port, list[PortRange]]] = {}
        for port, item in ranges_of(port_ranges(side.rules, (named[1:] for named in named_ports))):
            self._budget.spend(5 + size)
            matches = tuple(has_port(rule, port.protocol, port.number, named_ports) for rule in side.rules)
            alike.setdefault(matches, (port, []))[1].append(item)
        self._budget.spend(len(alike) * (VERDICT_STEPS + 10 * len(side.policies) + size))
        passing = (ranges for port, ranges in alike.values() if side.paths.policy_outcome(path, port) in OPEN)
        return port_set(item for ranges in passing for item in ranges)

    def _side(self, party: Party, is_into: bool) -> _Side:
        if is_into not in party.sides:
            selecting: Sequence[tuple[Policy, int]] = ()
            if workload := self._paths.workload(party.members[0]):
                self._budget.spend(10 + self._tables.candidate_count(workload))
                selecting = self._tables.selecting(workload, is_into=is_into)
                party.named_ports = workload.ports
            key = (is_into, *(version for _, version in selecting))
            if key not in self._sides:
                self._sides[key] = self._new_side(selecting, is_into)
            party.sides[is_into] = self._sides[key]
        return party.sides[is_into]

    def _new_side(self, selecting: Sequence[tuple[Policy, int]], is_into: bool) -> _Side:
        policies = tuple(policy for policy, _ in selecting)
        rules = [rule for policy in policies for rule in policy.rules(is_into=is_into) or ()]
        self._budget.spend(VERDICT_STEPS + 10 * len(policies) + len(rules))
        entries = frozenset[int]().union(*(rule.peer_digests for rule in rules))
        return _Side(policies, rules, entries, self._paths.under(self._tables.with_only(selecting, is_into=is_into)))

    def _identify(self, party: Party) -> None:
        member, classes = party.members[0], self._tables.classes
        workload = self._paths.workload(member)
        if workload is None:
            # The agent's tables follow the containers only once it enforces a policy.
            party.identities = dict.fromkeys((True, False), None if self._tables.policies else frozenset())
            return
        self._budget.spend(20 + classes.candidate_count(workload))
        party.named_ports = workload.ports
        identities = [classes.identity_of(workload, address) for address in member.addresses]
        for is_into in (True, False):
            first, *others = (identity.seen(is_into=is_into) for identity in identities)
            party.identities[is_into] = frozenset(first) if all(it == first for it in others) else None

    def _host_addresses(self) -> Iterator[Party]:
        for host in (it for it in self._paths.containers if not it.is_container):
            exposed = exposed_addresses(self._paths.snapshot.facts, host.peer)
            for cidr, network in host.interfaces.items():
                yield Party([replace(host, interfaces={cidr: network})], accepts_connections=cidr in exposed)


def _representative(party: Party, host: KnownContainer) -> KnownContainer:
    """Return a member on another host, if there is one."""
    return next((it for it in party.members if it.peer != host.peer), party.members[0])


def _is_local(one: Party, other: Party) -> bool:
    """Return whether a connection may take another route than the overlay: a bridge, or the container's own host."""
    first, second = one.members[0], other.members[0]
    if first.peer != second.peer:
        return False
    return bool(first.shared_bridges(second)) or not (first.is_container and second.is_container)


def _bounds(edges: Sequence[Address], span: int, family: Subnet) -> tuple[Address, Address]:
    """Return the part of an address family that lies before the edge with the number `span`, and after the previous."""
    lo = max(family.lo, edges[span - 1]) if span else family.lo
    hi = min(family.hi, edges[span]) if span < len(edges) else family.hi
    return lo, hi

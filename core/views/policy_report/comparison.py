"""Compares the verdicts of all policies before and after a file, on published ports, exports and dependencies.

A connection is modelled as the `Check`s that it must pass. Clients and ports that are not known are represented by the
values at which a verdict can change: the boundaries of the policies' address blocks and port ranges.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple

from core.containers.published_ports import PUBLISHED_MAX, is_loopback, published_ports
from core.facts.types import ContainerRecord, EndpointRecord, LocalContainerRecord
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.ordered_set import OrderedSet
from core.policy.budget import Budget, BudgetSpent
from core.policy.bypass import other_addresses
from core.policy.compiler import Tables
from core.policy.coverage import DOCKERS_BRIDGES, PROXY_ADDRESS, cannot_cover
from core.policy.equivalence_classes import WorkloadId
from core.policy.explain import ANY_CLIENT, AmbiguousTarget, Port, allows, parse_port
from core.policy.model import PROTOCOLS, Block, Rule
from core.policy.selection import Selection
from core.services.registry import EXPORT
from core.services.return_paths import gateway_of
from core.services.status import ServiceStatus
from core.types import PORT_MAX, Address, Cidr, PeerName, address_of, cidr_of, is_v4, subnet_of
from core.views.snapshot import Snapshot

STEPS_MAX = 150_000
"""The budget for each kind of path, so that one kind cannot hide the others."""
VERDICT_STEPS = 20
"""The cost of a verdict, apart from that of its policies and rules."""
DIRECTIONS = ((True, "incoming"), (False, "outgoing"))


class Check(NamedTuple):
    """The evaluation of one container's policies in one direction."""

    container: WorkloadId
    other: Address
    """The address of the other end, as the container's interface sees it."""
    is_into: bool
    bridge: str | None = None
    """The Docker network of that interface; None for the overlay."""


class Member(NamedTuple):
    """A container of a Compose project."""

    peer: PeerName
    record: ContainerRecord | LocalContainerRecord
    attachment: WorkloadId | None
    """One whose policies apply to it: its own, or for a sidecar its owner's."""


class Comparison:
    """Collects the paths whose verdicts differ between two tables."""

    def __init__(self, snapshot: Snapshot, selection: Selection, before: Tables, after: Tables) -> None:
        self.cut: OrderedSet[str] = OrderedSet()
        self.opened: OrderedSet[str] = OrderedSet()
        self.omitted: OrderedSet[str] = OrderedSet()
        self._snapshot, self._selection = snapshot, selection
        self._before, self._after = before, after
        self._budget = Budget(STEPS_MAX)
        self._known_rules: dict[tuple[WorkloadId, bool], list[Rule]] = {}

    def examine(self, containers: OrderedSet[WorkloadId]) -> None:
        """Compare the paths to and from these containers."""
        for paths, compare in (
            ("containers that may lose their policies", self._compare_protection),
            ("published ports", self._compare_published_ports),
            ("exports", self._compare_exports),
            ("dependencies", self._compare_dependencies),
        ):
            self._budget = Budget(STEPS_MAX)
            try:
                compare(containers)
            except BudgetSpent:
                self.omitted.add(f"further {paths}, because the report has reached its limit of work")

    def _compare_protection(self, containers: OrderedSet[WorkloadId]) -> None:
        before, after = self._before, self._after
        for key, (is_into, direction) in product(containers, DIRECTIONS):
            workload, name = self._selection.workloads[key], self._selection.name(key)
            self._budget.spend(4 * after.candidate_count(workload))
            record = self._selection.records.get(key)
            was_covered = record and record.bridges and before.covers(workload, is_into=is_into)
            if before.selecting(workload, is_into=is_into) and not after.selecting(workload, is_into=is_into):
                self.opened.add(f"{direction} traffic of {name}, which its policies no longer restrict")
            elif was_covered and not after.covers(workload, is_into=is_into):
                self.opened.add(f"{direction} traffic of {name} on Docker's bridges, which are no longer covered")

    # Clients outside the overlay.

    def _compare_published_ports(self, containers: OrderedSet[WorkloadId]) -> None:
        for key in containers:
            if record := self._selection.records.get(key):
                self._compare_bindings(key, record)

    def _compare_bindings(self, key: WorkloadId, record: ContainerRecord) -> None:
        name = self._selection.name(key)
        clients: dict[tuple[int, int, str], OrderedSet[Address]] = {}
        for binding in published_ports(record.published):
            ports = (binding.host_port, binding.port, binding.protocol)
            clients.setdefault(ports, OrderedSet()).add(PROXY_ADDRESS)
            if is_v4(binding.address) and not is_loopback(binding.address):
                clients[ports].add_all(self._outside_addresses(key, is_into=True))
        for (host_port, port, protocol), addresses in clients.items():
            path = f"the published port {host_port}/{protocol} of {name}"
            if port != host_port:
                path += f" (container port {port})"
            checks = [Check(key, client, is_into=True, bridge=record.default_route) for client in addresses]
            self._compare_clients(path, checks, parse_port(f"{port}/{protocol}"))
        if len(record.published) >= PUBLISHED_MAX:
            self.omitted.add(f"any published ports of {name} beyond its first {PUBLISHED_MAX} bindings")

    def _compare_exports(self, containers: OrderedSet[WorkloadId]) -> None:
        exports = {service.name: service for service in self._snapshot.reported.services if service.kind == EXPORT}
        for peer, _, endpoint in self._snapshot.facts.all(EndpointRecord):
            export, key = exports.get(endpoint.service), self._after.holder(Address(endpoint.address), at=peer)
            if export is None or key is None or key not in containers:
                continue
            checks = [Check(key, client, is_into=True) for client in self._export_clients(export, endpoint, key)]
            path = f"the export {export.name} to {self._selection.name(key)}"
            self._compare_clients(path, checks, parse_port(f"{endpoint.port}/{export.protocol}"))

    def _export_clients(self, export: ServiceStatus, endpoint: EndpointRecord, key: WorkloadId) -> list[Address]:
        """Return the addresses from which an endpoint sees external clients."""
        facts, hosts = self._snapshot.facts, export.hosts or sorted(self._snapshot.context.network.reached)
        self._budget.spend(VERDICT_STEPS * len(hosts))
        if export.keeps_client_address:
            own = {address for host in hosts for address in addresses_of(facts, host)}
            return [client for client in self._outside_addresses(key, is_into=True) if client not in own]
        gateways = (gateway_of(facts, host, Cidr(Address(endpoint.address), endpoint.prefix)) for host in hosts)
        return [address_of(gateway) for gateway in gateways if gateway]

    def _compare_clients(self, path: str, clients: Sequence[Check], port: Port) -> None:
        before = {client for client in clients if self._passes(self._before, client, port)}
        after = {client for client in clients if self._passes(self._after, client, port)}
        if before - after:
            self.cut.add(f"{path}, for some clients" if after else path)
        if after - before:
            self.opened.add(f"{path}, for {'all' if after.issuperset(clients) else 'some'} clients")

    # Dependencies.

    def _compare_dependencies(self, containers: OrderedSet[WorkloadId]) -> None:
        for source, target in self._dependencies(containers):
            path = f"{source.record.name} to {target.record.name}, on which it depends"
            routes, exposed = list(self._routes(source, target)), list(_exposed_ports(target))
            for lines, is_cut in ((self.cut, True), (self.opened, False)):
                changes = [self._port_change(route, exposed, is_cut=is_cut) for route in routes]
                doubt = ", for some of their addresses" if None in changes else ""
                lines.add_all(f"{path}{change}{doubt}" for change in changes if change is not None)

    def _dependencies(self, containers: OrderedSet[WorkloadId]) -> Iterator[tuple[Member, Member]]:
        services: dict[tuple[str, str], list[Member]] = {}
        for member in self._members(containers):
            dns_name = f"{member.record.service}.{self._snapshot.context.config.domain}".lower()
            services.setdefault((member.record.project, dns_name), []).append(member)
        for source in (member for replicas in services.values() for member in replicas):
            needed = (services.get((source.record.project, name), ()) for name in source.record.needs)
            for target in (member for replicas in needed for member in replicas):
                self._budget.spend(1)
                if source.attachment in containers or target.attachment in containers:
                    yield source, target

    def _members(self, containers: OrderedSet[WorkloadId]) -> list[Member]:
        """Return all containers of the projects of these attachments."""
        selection, records = self._selection, self._selection.records
        projects = OrderedSet(records[key].project for key in containers if key in records)
        members = [
            Member(PeerName(key[0]), record, key)
            for key, record in records.items()
            if record.project in projects and key[1] == min(record.holders) and key in selection.workloads
        ]
        for project in projects:
            members += (Member(item.peer, item.record, item.owner) for item in selection.unattached.get(project, ()))
        return sorted(members, key=lambda member: (member.record.name, member.peer))

    def _routes(self, source: Member, target: Member) -> Iterator[list[Check]]:
        """Yield the checks of a connection for each network that two containers share."""
        self._budget.spend(VERDICT_STEPS)
        client, server = source.attachment, target.attachment
        own, theirs = self._interfaces(source), self._interfaces(target)
        if client and server and source.peer == target.peer and own == theirs:
            # A sidecar and its owner communicate over loopback.
            return
        for (bridge, own_cidr), (their_bridge, their_cidr) in product(own, theirs):
            if bridge != their_bridge or (bridge and source.peer != target.peer):
                continue
            if client and server and own_cidr and their_cidr:
                if own_cidr.subnet == their_cidr.subnet:
                    egress = Check(client, their_cidr.address, is_into=False, bridge=bridge)
                    yield [egress, Check(server, own_cidr.address, is_into=True, bridge=bridge)]
            elif client and own_cidr:
                yield from self._with_any_neighbour(client, bridge, own_cidr, is_into=False)
            elif server and their_cidr:
                yield from self._with_any_neighbour(server, bridge, their_cidr, is_into=True)

    def _interfaces(self, member: Member) -> list[tuple[str | None, Cidr | None]]:
        """Return `Check.bridge` and the address, if known, of each interface on which services find each other."""
        record = self._selection.records.get(member.attachment) if member.attachment else None
        if record is None:
            return [(bridge, None) for bridge in member.record.bridges]
        overlay = [(None, cidr_of(text)) for text in record.addresses]
        return [*overlay, *((name, cidr) for name, cidr in other_addresses(record) if name not in DOCKERS_BRIDGES)]

    def _with_any_neighbour(
        self, key: WorkloadId, bridge: str | None, own: Cidr, *, is_into: bool
    ) -> list[list[Check]]:
        """Return the routes to or from a container whose address on a bridge is unknown."""
        addresses = (own.subnet.lo, *self._outside_addresses(key, is_into=is_into))
        return [[Check(key, address, is_into, bridge)] for address in addresses if address in own.subnet]

    def _port_change(self, route: Sequence[Check], exposed: Sequence[Port], *, is_cut: bool) -> str | None:
        """Return on which ports a dependency is cut or opened: empty for all, and None if it is not.

        A dependency names no port. It needs its target's exposed ports or, if there are none, any one port.
        """
        looser, stricter = (self._before, self._after) if is_cut else (self._after, self._before)

        def connects(tables: Tables, port: Port) -> bool:
            return all(self._passes(tables, check, port) for check in route)

        candidates = exposed or self._distinct_ports(route)
        changed = [port for port in candidates if connects(looser, port) and not connects(stricter, port)]
        if not changed:
            # The target may listen on a port that it does not expose.
            loses_last_port = is_cut and exposed and self._port_change(route, (), is_cut=True) is not None
            return ", for some unexposed ports" if loses_last_port else None
        was_or_stays_open = any(connects(stricter, port) for port in self._distinct_ports(route))
        if not was_or_stays_open and (is_cut or changed == candidates):
            return ""
        if exposed:
            return f", on {', '.join(port.text for port in changed)}"
        return None if was_or_stays_open else ", on some ports"

    # Verdicts.

    def _passes(self, tables: Tables, check: Check, port: Port) -> bool:
        key, workload = check.container, self._selection.workloads[check.container]
        rules = self._rules(key, is_into=check.is_into)
        self._budget.spend(VERDICT_STEPS + tables.candidate_count(workload) + sum(1 + len(it.ports) for it in rules))
        if check.bridge is not None:
            obstacle = cannot_cover(self._snapshot.facts, PeerName(key[0]), self._selection.records[key], check.bridge)
            if obstacle or not tables.covers(workload, is_into=check.is_into):
                return True
        if other := tables.holder(check.other):
            self._budget.spend(tables.classes.candidate_count(self._selection.workloads[other]))
        return allows(tables, workload, check.other, port, is_into=check.is_into)

    def _rules(self, key: WorkloadId, *, is_into: bool) -> list[Rule]:
        """Return the rules that apply to a container before or after the file."""
        if (key, is_into) not in self._known_rules:
            self._known_rules[key, is_into] = [
                rule
                for tables in (self._before, self._after)
                for policy, _ in tables.selecting(self._selection.workloads[key], is_into=is_into)
                for rule in policy.rules(is_into=is_into) or ()
            ]
        return self._known_rules[key, is_into]

    def _outside_addresses(self, key: WorkloadId, *, is_into: bool) -> list[Address]:
        """Return IPv4 addresses outside the overlay that represent all others for a container's policies."""
        config = self._snapshot.context.config
        overlay = (subnet_of(config.network_range), *config.subnets)
        peers = [peer for rule in self._rules(key, is_into=is_into) for peer in rule.peers or ()]
        subnets = [subnet for peer in peers if isinstance(peer, Block) for subnet in (peer.cidr, *peer.excepts)]
        self._budget.spend(len(peers) + VERDICT_STEPS * len(subnets))
        edges = (Address(edge) for subnet in subnets for edge in (subnet.lo - 1, subnet.lo, subnet.hi - 1, subnet.hi))
        addresses = filter(is_v4, OrderedSet((ANY_CLIENT, *edges)))
        return [address for address in addresses if not any(address in subnet for subnet in overlay)]

    def _distinct_ports(self, route: Sequence[Check]) -> list[Port]:
        """Return ports that represent all others for the policies on a route."""
        edges = OrderedSet((protocol, 1) for protocol in PROTOCOLS.values())
        for check in route:
            for rule in self._rules(check.container, is_into=check.is_into):
                edges.add_all((ports.protocol, edge) for ports in rule.ports for edge in (ports.first, ports.last + 1))
        return [Port(protocol, number, "") for protocol, number in edges if 1 <= number <= PORT_MAX]


def _exposed_ports(member: Member) -> Iterator[Port]:
    for text in member.record.exposed if isinstance(member.record, ContainerRecord) else ():
        try:
            yield parse_port(text)
        except AmbiguousTarget:
            # An image can expose any text.
            continue

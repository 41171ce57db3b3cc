"""Follows a connection through Docker's bridges, published ports and services to the policies that it meets.

A policy sees addresses as they are at its container's interface, which NAT may have changed. This module says which
they are; `core.policy.explain` evaluates them. `tests/docker/versions/test_why_agrees_with_packets.py` compares the
result with real packets.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from core.containers.published_ports import PublishedPort, is_loopback, published_ports
from core.defaults import DNS_PORT
from core.kernel.plan import EXPOSED
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.policy.bypass import network_text, network_towards, open_networks, other_addresses, remedy, workload_in
from core.policy.coverage import PROXY_ADDRESS, cannot_cover
from core.policy.explain import Port, own_verdict, policy_verdict, title_at
from core.services.registry import IMPORT, targets_of
from core.services.status import ServiceStatus
from core.types import Address, PeerName, address_of, address_text, is_v4, subnet_of
from core.views.snapshot import Snapshot
from core.views.why.known_containers import KnownContainer
from core.views.why.obstacles import Path

MULTICAST = (subnet_of("224.0.0.0/4"), subnet_of("ff00::/8"))
USUAL_BRIDGE_ADDRESS = address_of("172.18.0.2")
"""Stands for a container's address on Docker's gateway bridge, which its description lacks."""
ENDPOINTS_MAX = 64
"""The endpoints of a service that are evaluated."""
PROXY_NOTE = "Docker's userland proxy hides this client, so it counts as 127.0.0.1"


@dataclass(frozen=True, slots=True)
class Verdict:
    """Whether the policies on one part of a path allow a connection, and the lines that explain it."""

    is_allowed: bool = True
    lines: tuple[str, ...] = ()

    def __add__(self, later: Verdict) -> Verdict:
        return Verdict(self.is_allowed and later.is_allowed, (*self.lines, *later.lines))


class PolicyChecks:
    """The checks of one connection, on a path without obstacles. Every method may raise `AmbiguousTarget`."""

    def __init__(self, snapshot: Snapshot, containers: Sequence[KnownContainer], path: Path, port: Port) -> None:
        self._snapshot, self._context, self._policy = snapshot, snapshot.context, snapshot.policy
        self._containers, self._path, self._port = containers, path, port
        self._source, self._target = path.source, path.target
        self._is_container = bool(self._source.peer) and not self._source.is_called(EXPOSED[0])

    def explain(self, resolvers: Sequence[Address]) -> tuple[bool, list[str]]:
        """Return whether the connection is allowed, and lines that begin with the headline.

        `resolvers` are this host's DNS servers.
        """
        verdict = self._outside_the_overlay(resolvers) or self._at_a_host()
        if verdict is None:
            flow = (*self._path.addresses(), self._port)
            is_allowed, lines = policy_verdict(self._context, self._policy, flow, self._target.record)
            if any(flow[1] in block for block in MULTICAST) and is_allowed:
                lines.append("that is the sender's side; the ingress rules of each receiver must allow the sender")
            return is_allowed, lines
        word = "allowed" if verdict.is_allowed else "denied"
        return verdict.is_allowed, [
            f"{word}: {self._source.name} to {self._target.name} on {self._port.text}",
            *verdict.lines,
        ]

    # Paths. Each returns None if the connection takes another one.

    def _outside_the_overlay(self, resolvers: Sequence[Address]) -> Verdict | None:
        """The connection leaves its source, or reaches a named target, on one of Docker's networks."""
        source, target = self._source, self._target
        if network := self._path.bridge:
            own, theirs = (_address_on(end, network) for end in (source, target))
            return self._leave(network, theirs or own, ()) + self._enter(target, network, [own or theirs], self._port)
        if not self._is_container:
            return self._published_by_target()
        destination = self._path.addresses()[1]
        if is_loopback(destination):
            return Verdict(lines=(f"policies do not apply to traffic from {source.name} to itself",))
        network = network_towards(source.record, destination) if source.record else ""
        if not network:
            return None
        return self._leave(network, destination, resolvers) + self._after_bridge(network, destination)

    def _published_by_target(self) -> Verdict | None:
        """An external client can reach a container that the user has named only through a published port."""
        client = next(iter(self._source.interfaces)).address
        is_local = is_loopback(client)
        is_on_overlay = self._source.peer or (self._host_with(client) == self._target.peer and not is_local)
        if is_on_overlay or self._path.is_by_address:
            return None
        for binding in self._bindings(self._target):
            is_reachable = is_local or not is_loopback(binding.address)
            if binding.port == self._port.number and is_reachable and is_v4(binding.address) == is_v4(client):
                return self._enter_published(self._target, binding, [PROXY_ADDRESS if is_local else client])
        return None

    def _at_a_host(self) -> Verdict | None:
        """One end is a host, or the connection is translated on one."""
        source, destination = self._path.addresses()
        if self._is_container and destination in self._dns_servers():
            return Verdict(lines=("DNS queries are exempt from policies",))
        host, sender = self._host_with(destination), self._source.peer or self._host_with(source)
        if not host:
            is_exempt = not self._is_container and sender and sender == self._target.peer
            return Verdict(lines=("a host always reaches its own containers",)) if is_exempt else None
        is_own = self._is_container and sender == host
        if is_own and (service := self._service_at(host)):
            return self._through_own_host(service)
        if is_own and (published := self._published_at(host, destination)):
            # The host translates the destination before the egress rules see it.
            translated = _address_on(published[0], _publishing_network(published[0])) or USUAL_BRIDGE_ADDRESS
            leave = self._egress(translated, self._port._replace(number=published[1].port))
            return leave + self._enter_published(*published, [PROXY_ADDRESS])
        if is_own:
            return Verdict(lines=("a container always reaches its own host, except for services and published ports",))
        if (arrival := self._arrive_at(host, destination)) is None:
            return None
        return self._egress(destination, self._port) + arrival

    # Steps.

    def _leave(self, network: str, destination: Address | None, resolvers: Sequence[Address]) -> Verdict:
        """The source sends the connection through one of Docker's networks."""
        source, route = self._source, f"{self._source.name} sends it through {network_text(network)}"
        if destination is None or not self._is_covered(source, network, is_into=False):
            return Verdict(lines=(f"{route}, where policies do not apply", *self._remedy(source, is_into=False)))
        verdict = Verdict(lines=(route,)) + self._egress(destination, self._port)
        if verdict.is_allowed or self._port.number != DNS_PORT or self._port.text.endswith("sctp"):
            return verdict
        if destination in resolvers:
            return Verdict(lines=(route, "queries to the host's DNS servers are exempt from policies"))
        if source.peer == self._context.me:
            return verdict
        host = self._path.labels.of(source.peer)
        return verdict + Verdict(
            lines=(f"the DNS servers of {host} are exempt, and only it knows them: run this there",)
        )

    def _after_bridge(self, network: str, destination: Address) -> Verdict:
        """The connection has left its source through one of Docker's networks."""
        for neighbour in self._containers:
            if neighbour.peer == self._source.peer and _address_on(neighbour, network) == destination:
                return self._enter(neighbour, network, [_address_on(self._source, network)], self._port)
        host = self._host_with(destination)
        return (self._arrive_at(host, destination) if host else None) or Verdict()

    def _arrive_at(self, host: PeerName, destination: Address) -> Verdict | None:
        """The connection reaches a host, but not from its own container on the overlay; None if it ends there."""
        source = next(iter(self._source.interfaces)).address
        sender = self._source.peer or self._host_with(source)
        is_on_overlay = destination in self._overlay_addresses(host)
        clients = [source]
        if self._is_container and not is_on_overlay:
            # Its host masquerades it.
            clients = [it for it in addresses_of(self._context.facts, sender) if is_v4(it) == is_v4(destination)]
        if (service := self._service_at(host)) and service.kind != IMPORT:
            is_kept = service.keeps_client_address and sender != host and not is_on_overlay
            is_hosts_own = sender == host and not self._is_container
            return self._enter_endpoints(service, host, clients if is_kept else (), is_hosts_own=is_hosts_own)
        if (published := self._published_at(host, destination)) is None:
            return None
        is_hidden = is_on_overlay or is_loopback(destination)
        if is_hidden or (sender == host and self._is_container):
            clients = [PROXY_ADDRESS]
        elif sender == host:
            # Without the userland proxy, Docker masquerades the host's own connections.
            clients.append(PROXY_ADDRESS)
        return self._enter_published(*published, clients)

    def _through_own_host(self, service: ServiceStatus) -> Verdict:
        """A container uses a service of its own host, which translates the destination and keeps the source."""
        ends = [(endpoint.address, endpoint.port) for endpoint in service.endpoints]
        if service.kind == IMPORT:
            ends = [(target.address, target.port) for target in targets_of(service.targets) if target.address]
        if not ends:
            return Verdict(lines=(f"policies apply to the addresses that the service {service.name} forwards to",))
        source, verdicts = self._path.addresses()[0], []
        for address, number in ends[:ENDPOINTS_MAX]:
            port = self._port._replace(number=number)
            verdict = Verdict(lines=(self._forwarding_text(service, address, number),))
            if self._host_with(address) != self._source.peer:
                is_allowed, (_, *lines) = policy_verdict(self._context, self._policy, (source, address, port), None)
                verdict += Verdict(is_allowed, tuple(lines))
            verdicts.append(verdict)
        return _of_endpoints(verdicts)

    def _enter_endpoints(
        self, service: ServiceStatus, host: PeerName, kept: Sequence[Address], *, is_hosts_own: bool
    ) -> Verdict:
        """A host forwards the connection to an export's endpoints, from any of the `kept` addresses or else its own."""
        verdicts = []
        for endpoint in service.endpoints[:ENDPOINTS_MAX]:
            verdict = Verdict(lines=(self._forwarding_text(service, endpoint.address, endpoint.port),))
            gateways = [it for it in self._overlay_addresses(host) if is_v4(it) == is_v4(endpoint.address)]
            # The one in the endpoint's subnet shares the longest prefix with it.
            gateways.sort(key=lambda gateway: gateway ^ endpoint.address)
            if not (is_hosts_own and endpoint.peer == host):
                verdict += self._admit(
                    endpoint.address, kept or gateways[:1], self._port._replace(number=endpoint.port)
                )
            verdicts.append(verdict)
        return _of_endpoints(verdicts)

    def _enter_published(self, target: KnownContainer, binding: PublishedPort, clients: Sequence[Address]) -> Verdict:
        seen = [client if is_v4(client) else PROXY_ADDRESS for client in clients]
        route = f"Docker publishes port {binding.port} of {target.name} as port {binding.host_port}"
        entry = self._enter(target, _publishing_network(target), seen, self._port._replace(number=binding.port))
        return Verdict(lines=(route,)) + entry

    def _enter(self, target: KnownContainer, network: str, clients: Sequence[Address | None], port: Port) -> Verdict:
        """The connection reaches a container on one of Docker's networks, from any of these addresses."""
        if not self._is_covered(target, network, is_into=True):
            route = f"{target.name} receives it on {network_text(network)}, where policies do not apply"
            return Verdict(lines=(route, *self._remedy(target, is_into=True)))
        own = next(iter(target.interfaces), None)
        known = [client for client in clients if client is not None]
        return Verdict() if own is None else self._admit(own.address, known, port)

    def _admit(self, server: Address, clients: Sequence[Address], port: Port) -> Verdict:
        """Evaluate the ingress policies of a container for a client that has one of several addresses."""
        verdicts = []
        for client in clients:
            is_allowed, lines = own_verdict(self._context, self._policy, (server, client, port), is_into=True)
            arrival = PROXY_NOTE if client == PROXY_ADDRESS else f"it arrives from {address_text(client)}"
            verdicts.append(Verdict(is_allowed, (arrival, *lines)))
        best = max(verdicts, key=lambda verdict: verdict.is_allowed, default=Verdict())
        if all(verdict.is_allowed == best.is_allowed for verdict in verdicts):
            return best
        choices = " or ".join(map(address_text, clients))
        doubt = f"depending on routes and Docker's settings, it arrives from {choices}; not all are allowed"
        return best + Verdict(lines=(doubt,))

    def _egress(self, destination: Address, port: Port) -> Verdict:
        """Evaluate the source's egress policies."""
        own = next(iter(self._source.interfaces), None)
        if own is None or not self._is_container:
            return Verdict()
        is_allowed, lines = own_verdict(self._context, self._policy, (own.address, destination, port), is_into=False)
        return Verdict(is_allowed, tuple(lines))

    # Lookups.

    def _is_covered(self, container: KnownContainer, network: str, *, is_into: bool) -> bool:
        tables, record = self._policy.tables, container.record
        workload = None if record is None else workload_in(tables, container.peer, record)
        if record is None or workload is None or not tables.covers(workload, is_into=is_into):
            return False
        return not cannot_cover(self._context.facts, container.peer, record, network)

    def _remedy(self, container: KnownContainer, *, is_into: bool) -> Iterator[str]:
        facts, tables, record = self._context.facts, self._policy.tables, container.record
        if record and (networks := open_networks(facts, tables, container.peer, record, is_into=is_into)):
            yield from dict.fromkeys(f"the annotation cannot cover it: {why}" for why in networks.values() if why)
            yield remedy([record], is_annotated=all(networks.values()))

    def _dns_servers(self) -> list[Address]:
        return list(map(address_of, self._context.config.dns_server_addresses))

    def _host_with(self, address: Address) -> PeerName:
        """Return the host that has an address, or an empty name. Hosts in different private networks may share one."""
        facts, near = self._context.facts, self._source.peer or self._context.me
        if is_loopback(address):
            return near
        holder = self._policy.tables.holder(address)
        if holder is not None:
            return PeerName(holder[0] if holder[1] == EXPOSED[0] else "")
        return next((peer for peer in (near, *facts.peers()) if address in addresses_of(facts, peer)), PeerName(""))

    def _overlay_addresses(self, host: PeerName) -> tuple[Address, ...]:
        workload = self._policy.tables.classes.workloads.get((host, EXPOSED[0]))
        return () if workload is None else workload.addresses

    def _service_at(self, host: PeerName) -> ServiceStatus | None:
        services = (it for it in self._snapshot.status.services if f"{it.port}/{it.protocol}" == self._port.text)
        return next((service for service in services if not service.hosts or host in service.hosts), None)

    def _published_at(self, host: PeerName, address: Address) -> tuple[KnownContainer, PublishedPort] | None:
        for container in self._containers:
            for binding in self._bindings(container) if container.peer == host else ():
                if binding.host_port == self._port.number and binding.listens_on(address):
                    return container, binding
        return None

    def _bindings(self, container: KnownContainer) -> Iterator[PublishedPort]:
        bindings = published_ports(container.record.published if container.record else ())
        return (binding for binding in bindings if self._port.text.endswith(f"/{binding.protocol}"))

    def _forwarding_text(self, service: ServiceStatus, address: Address, port: int) -> str:
        title = title_at(self._context, self._policy.tables, address_text(address))
        return f"the service {service.name} forwards it to port {port} of {title}"


def _of_endpoints(verdicts: Sequence[Verdict]) -> Verdict:
    """Return the verdict on a service, which is denied only if every endpoint is."""
    best = max(verdicts, key=lambda verdict: verdict.is_allowed, default=Verdict())
    denied = [verdict for verdict in verdicts if not verdict.is_allowed]
    if not (best.is_allowed and denied):
        return best
    partly = f"but connections to {len(denied)} of its {len(verdicts)} endpoints are denied:"
    return replace(best, lines=(*best.lines, partly, *denied[0].lines))


def _address_on(container: KnownContainer, network: str) -> Address | None:
    addresses = other_addresses(container.record) if container.record else ()
    return next((cidr.address for name, cidr in addresses if name == network), None)


def _publishing_network(container: KnownContainer) -> str:
    """Docker publishes ports on the network that has the default route."""
    return container.record.default_route if container.record else ""

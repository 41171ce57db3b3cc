"""Follows a connection to a host's port through NAT, to a published port's container or a service's endpoints.

A policy sees the client's address as it is after the translation:

    Client                                 At a published port       At an export's endpoint
    outside, or another host               its own                   the host's on the overlay, unless it is kept
    another host's container               that host's               likewise
    this host                              its own, or 127.0.0.1     the host's on the overlay
    this host's container, by a bridge     its own on that bridge    the host's on the overlay
    this host's container, by the overlay  its own                   its own

At a published port, a client that uses the host's address on the overlay has its own address there too. No selector
matches at a published port (`core.policy.proxied_clients`).
"""

from collections.abc import Iterator, Sequence

from core.attach.exposure import is_in_named_network, service_addresses
from core.containers.published_ports import PUBLISHED_MAX, PublishedPort, is_loopback, may_omit, published_ports
from core.facts.index import FactIndex
from core.kernel.plan import EXPOSED
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.policy.bypass import network_towards
from core.policy.coverage import LOCALHOST
from core.policy.explain import Port, policy_verdict, title_at
from core.services.blocking_policies import HIDDEN_CLIENTS
from core.services.registry import IMPORT, targets_of
from core.services.return_paths import masqueraded_as
from core.services.status import EndpointStatus, ServiceStatus
from core.types import Address, Cidr, PeerName, Subnet, address_of, address_text, is_v4, subnet_of
from core.views.paths.interface_checks import InterfaceChecks
from core.views.paths.known_containers import KnownContainer
from core.views.paths.verdict import Outcome, Verdict, note
from core.views.snapshot import Snapshot
from core.wording.peer_names import PeerLabels

USUAL_BRIDGE_ADDRESS = address_of("172.18.0.2")
"""Stands for a container's address on Docker's gateway bridge, which its description lacks."""
DOCKER_POOL = subnet_of("172.16.0.0/12")
"""Docker's first default address pool. It stands for the subnet of another host's gateway bridge, which no fact has."""
ENDPOINTS_MAX = 64
"""The endpoints of a service that are evaluated."""
NO_HOST = PeerName("")


class HostIndex:
    """The containers of each host, and the first host with each underlay address."""

    def __init__(self, facts: FactIndex, containers: Sequence[KnownContainer]) -> None:
        self.owners = {address: peer for peer in reversed([*facts.peers()]) for address in addresses_of(facts, peer)}
        self.closed = {address: peer for peer in facts.peers() for address in service_addresses(facts, peer)}
        """The overlay addresses that hosts have only for services."""
        self.containers: dict[PeerName, list[KnownContainer]] = {}
        for container in containers:
            self.containers.setdefault(container.peer, []).append(container)

    def subnet_with(self, address: Address) -> Subnet | None:
        """Return a subnet in use on the overlay that contains an address. O(containers)."""
        cidrs = (cidr for containers in self.containers.values() for it in containers for cidr in it.interfaces)
        # As in `core.attach.subnet_isolation`, 0.0.0.0/0 does not count.
        return next((cidr.subnet for cidr in cidrs if cidr.prefix and address in cidr.subnet), None)


class HostPorts:
    """What the hosts do with one source's connections to one port."""

    def __init__(
        self,
        snapshot: Snapshot,
        index: HostIndex,
        source: KnownContainer,
        port: Port,
        *,
        gateway_bridge: Cidr | None = None,
    ) -> None:
        """`gateway_bridge` is the address of the source's host on `docker_gwbridge`, if that is known."""
        self._gateway_subnet = DOCKER_POOL if gateway_bridge is None else gateway_bridge.subnet
        self._snapshot, self._context, self._policy = snapshot, snapshot.context, snapshot.policy
        self._index = index
        self._source = source
        self._port = port
        self._interfaces = InterfaceChecks(snapshot)
        self.sender = source.peer or self.host_with(source.addresses[0])
        """The host that the source is, or runs on; empty for an external client."""

    def host_with(self, address: Address) -> PeerName:
        """Return the host that has an address, or an empty name. Hosts in different private networks may share one."""
        nearest = self._source.peer or self._context.me
        if is_loopback(address):
            return nearest
        if address in self._index.closed:
            return self._index.closed[address]
        if holder := self._policy.tables.holder(address):
            peer, identity = holder
            return PeerName(peer) if identity == EXPOSED[0] else NO_HOST
        is_nearest = address in addresses_of(self._context.facts, nearest)
        return nearest if is_nearest else self._index.owners.get(address, NO_HOST)

    def gateways(self, host: PeerName, destination: Address) -> list[Address]:
        """Return the address from which a host connects to one on the overlay, if it has any of that family."""
        own = masqueraded_as(self._context.facts, host, destination)
        return [own] if own else _of_family(self._overlay_addresses(host), destination)[:1]

    def arrive(self, destination: Address) -> Verdict | None:
        """Follow a connection that is not from the host's own container on the overlay; None if nothing forwards it."""
        host = self.host_with(destination)
        if not host:
            return None
        if self.sender and self.sender != host and (refusal := self._refusal(destination)):
            return refusal
        service = self._service_at(host, destination)
        if service and service.kind != IMPORT:
            return self._enter_export(service, host, destination)
        published = self._published_at(host, destination)
        if published is None:
            return None if service else self._beyond_known_bindings(host)
        if self.sender == host and self._source.is_container:
            return self._enter_from_bridge(*published, destination)
        if self.sender != host and destination in self._overlay_addresses(host):
            return self._enter_hidden(*published, self._overlay_source(destination))
        return self._enter_published(*published, self._clients_of_published(host, destination))

    def arrive_from_own_container(self, client: Address, destination: Address) -> Verdict:
        """Follow a connection on the overlay to the source's host, which translates it before egress rules apply."""
        if refusal := self._refusal(destination):
            return refusal
        if service := self._service_at(self.sender, destination):
            return self._through_own_service(service, client)
        published = self._published_at(self.sender, destination)
        if published is None:
            egress = self._interfaces.egress_to_own_host(self._source, destination, self._port)
            return egress + (self._beyond_known_bindings(self.sender) or Verdict())
        target, binding = published
        cidr = target.cidr_on(_publishing_network(target))
        translated = cidr.address if cidr else USUAL_BRIDGE_ADDRESS
        egress = self._interfaces.egress(self._source, translated, self._port_numbered(binding.port))
        return egress + self._enter_hidden(target, binding, client)

    def export_at(self, destination: Address) -> ServiceStatus | None:
        """Return the export that gets the connections to an address of a host."""
        host = self.host_with(destination)
        service = self._service_at(host, destination) if host else None
        return service if service and service.kind != IMPORT else None

    def published_by(self, target: KnownContainer, client: Address) -> Verdict | None:
        """Follow a connection to whichever host port publishes this port of a container; None if there is none."""
        is_local = is_loopback(client)
        # A user may also mean the published number.
        for binding in sorted(self._bindings(target), key=lambda it: it.port != self._port.number):
            is_reachable = is_local or not is_loopback(binding.address)
            is_same_family = is_v4(binding.address) == is_v4(client)
            if self._port.number in (binding.port, binding.host_port) and is_reachable and is_same_family:
                return self._enter_published(target, binding, [LOCALHOST if is_local else client])
        # Policies see any other client by the same address, whether or not the port is published.
        if is_local and target.record and may_omit(target.record.published) and self._is_selected(target):
            return Verdict(Outcome.UNKNOWN, (unknown_bindings(target),))
        return None

    # Published ports.

    def _beyond_known_bindings(self, host: PeerName) -> Verdict | None:
        """Return a doubt if a container with an ingress policy may publish the port in a binding that no fact has."""
        if not self._port.text.startswith(f"{self._port.number}/"):
            # A range of ports stands for the host's own programs.
            return None
        for container in self._index.containers.get(host, ()):
            bindings = container.record.published if container.record else ()
            if may_omit(bindings, self._port.number) and self._is_selected(container):
                return Verdict(Outcome.UNKNOWN, (unknown_bindings(container),))
        return None

    def _is_selected(self, container: KnownContainer) -> bool:
        workload = container.workload(self._policy.tables)
        return workload is not None and bool(self._policy.tables.selecting(workload, is_into=True))

    def _clients_of_published(self, host: PeerName, destination: Address) -> list[Address]:
        if self.sender != host:
            return self._underlay_sources(destination)
        if is_loopback(destination) or not is_v4(destination):
            return [LOCALHOST]
        # Without the userland proxy, Docker masquerades the host's own connections.
        return [*self._underlay_sources(destination), LOCALHOST]

    def _enter_from_bridge(self, target: KnownContainer, binding: PublishedPort, destination: Address) -> Verdict:
        """Assume the userland proxy, Docker's default. Without it, selectors match a neighbour on the same bridge."""
        own = self._source.cidr_on(network_towards(self._source.record, destination)) if self._source.record else None
        verdict = self._enter_hidden(target, binding, own.address if own else self._gateway_subnet)
        network = _publishing_network(target)
        if self._source.name == target.name or not self._source.is_on(network):
            return verdict
        cidr = self._source.cidr_on(network)
        clients = [cidr.address] if cidr else None
        direct = self._interfaces.enter(
            target, network, clients, self._port_numbered(binding.port), self._source.identity_on(network)
        )
        if direct.outcome is verdict.outcome:
            return verdict
        return verdict + note(f"with 'userland-proxy: false', it arrives directly, and ingress is {direct.outcome}")

    def _enter_published(self, target: KnownContainer, binding: PublishedPort, clients: Sequence[Address]) -> Verdict:
        network, port = _publishing_network(target), self._port_numbered(binding.port)
        return _publication(target, binding) + self._interfaces.enter(target, network, clients, port)

    def _enter_hidden(self, target: KnownContainer, binding: PublishedPort, client: Address | Subnet) -> Verdict:
        network, port = _publishing_network(target), self._port_numbered(binding.port)
        return _publication(target, binding) + self._interfaces.enter_hidden(target, network, client, port)

    def _published_at(self, host: PeerName, address: Address) -> tuple[KnownContainer, PublishedPort] | None:
        for container in self._index.containers.get(host, ()):
            for binding in self._bindings(container):
                if binding.host_port == self._port.number and binding.listens_on(address):
                    return container, binding
        return None

    def _bindings(self, container: KnownContainer) -> Iterator[PublishedPort]:
        bindings = published_ports(container.record.published if container.record else ())
        return (binding for binding in bindings if self._port.text.endswith(f"/{binding.protocol}"))

    # Services.

    def _refusal(self, destination: Address) -> Verdict | None:
        """Return the verdict on a connection from the overlay to a host that admits only its services there."""
        host = self._index.closed.get(destination)
        if host is None:
            return None
        service = self._service_at(host, destination)
        if service and service.kind == IMPORT and any(end.address == destination for end in service.endpoints):
            return None
        # On a named network, exports are reached like published ports, at the host's other addresses.
        if service and service.kind != IMPORT and not is_in_named_network(self._context.facts, host, destination):
            return None
        name, address = PeerLabels(self._context).of(host), address_text(destination)
        cause = f"{name} has {address} only for services, and none of them has port {self._port.text} there"
        remedy = f"open that port with 'weave service import', or all of {name} with 'weave expose CIDR' there"
        unknown = "addresses that were added to its bridge by hand, and linked bridges, are not known"
        return Verdict(Outcome.NOT_EXPOSED, (cause, remedy, unknown))

    def _enter_export(self, service: ServiceStatus, host: PeerName, destination: Address) -> Verdict:
        is_external = self.sender != host and destination not in self._overlay_addresses(host)
        clients = self._underlay_sources(destination) if is_external else []
        # NAT never changes the address family.
        endpoints = [it for it in service.endpoints if is_v4(it.address) == is_v4(destination)]
        verdicts = [self.to_endpoint(service, host, it, clients) for it in endpoints[:ENDPOINTS_MAX]]
        verdict = _of_endpoints(verdicts) + _unchecked(len(endpoints))
        return self._address_clash(service, host, clients[0]) + verdict if clients and not self.sender else verdict

    def _address_clash(self, service: ServiceStatus, host: PeerName, client: Address) -> Verdict:
        """Return the verdict on an outside client whose address may lie in a subnet that the overlay uses."""
        address, name = address_text(client), PeerLabels(self._context).of(host)
        advice = "move the overlay to a range that your sites do not use"
        is_routed_to_overlay = masqueraded_as(self._context.facts, host, client) is not None
        if service.keeps_client_address and (subnet := self._index.subnet_with(client)):
            cause = (
                f"{address} lies in {subnet}, which the overlay uses; {service.name} keeps the client's address, so it "
                "drops an outside client that could pass for a container"
            )
            condition = f" if {name} has a more specific route to that client" if is_routed_to_overlay else ""
            return Verdict(Outcome.DROPPED, (cause, f"{advice}, or export it again with --masquerade{condition}"))
        if is_routed_to_overlay:
            cause = f"{name} routes the subnet of {address} to the overlay, so replies need a more specific route"
            return Verdict(Outcome.UNKNOWN, (cause, f"on {name}, see 'ip route get {address}'; or {advice}"))
        return Verdict()

    def to_endpoint(
        self, service: ServiceStatus, host: PeerName, endpoint: EndpointStatus, external: Sequence[Address]
    ) -> Verdict:
        """Follow a connection from an exporting host to one endpoint. `external` are an outside client's addresses."""
        verdict = self._forwarding(service, endpoint.address, endpoint.port)
        if self.sender == host == endpoint.peer and not self._source.is_container:
            return verdict
        is_kept = bool(external) and service.keeps_client_address
        clients = external if is_kept else self.gateways(host, endpoint.address)
        verdict += self._interfaces.ingress(endpoint.address, clients, self._port_numbered(endpoint.port))
        return verdict + note(HIDDEN_CLIENTS) if verdict.is_denied and external and not is_kept else verdict

    def _through_own_service(self, service: ServiceStatus, client: Address) -> Verdict:
        ends = [(endpoint.address, endpoint.port) for endpoint in service.endpoints]
        verdicts: list[Verdict] = []
        scope = note(f"policies apply to the addresses that the service {service.name} forwards to")
        if service.kind == IMPORT:
            targets = targets_of(service.targets)
            ends = [(target.address, target.port) for target in targets if target.address]
            ports = [self._port_numbered(target.port) for target in targets if not target.address]
            verdicts += (scope + self._interfaces.egress_to_any(self._source, port) for port in ports[:ENDPOINTS_MAX])
        ends = [(address, number) for address, number in ends if is_v4(address) == is_v4(client)]
        for address, number in ends[:ENDPOINTS_MAX]:
            verdict = self._forwarding(service, address, number)
            if self.host_with(address) == self.sender:
                verdict += self._interfaces.egress_to_own_host(self._source, address, self._port_numbered(number))
            else:
                flow = (client, address, self._port_numbered(number))
                is_allowed, (_headline, *lines) = policy_verdict(self._context, self._policy, flow, None)
                verdict += Verdict.of((is_allowed, lines))
                if is_allowed:
                    verdict += self._interfaces.egress_through_host(self.sender, *flow)
            verdicts.append(verdict)
        return _of_endpoints(verdicts) + _unchecked(len(ends)) if verdicts else scope

    def _service_at(self, host: PeerName, destination: Address) -> ServiceStatus | None:
        services = (it for it in self._snapshot.reported.services if f"{it.port}/{it.protocol}" == self._port.text)
        served = (it for it in services if (not it.hosts or host in it.hosts) and self._listens(it, host, destination))
        # Imports on different networks may share a port. The endpoints of each are its hosts' addresses there.
        return max(served, key=lambda it: any(end.address == destination for end in it.endpoints), default=None)

    def _listens(self, service: ServiceStatus, host: PeerName, destination: Address) -> bool:
        if not service.listen_address:
            return True
        is_own_program = self.sender == host and not self._source.is_container
        return address_of(service.listen_address) == destination and (is_own_program or not is_loopback(destination))

    def _forwarding(self, service: ServiceStatus, address: Address, port: int) -> Verdict:
        title = title_at(self._context, self._policy.tables, address_text(address))
        return note(f"the service {service.name} forwards it to port {port} of {title}")

    # Addresses and ports.

    def _underlay_sources(self, destination: Address) -> list[Address]:
        """Return the addresses that the source may have outside the overlay. A container's host masquerades it."""
        if not self._source.is_container:
            return self._source.addresses[:1]
        return _of_family(addresses_of(self._context.facts, self.sender), destination)

    def _overlay_source(self, destination: Address) -> Address:
        """Return the address from which the source connects to another host's address on the overlay."""
        if self._source.is_container:
            nearest = (cidr.address for cidr in self._source.interfaces if destination in cidr.subnet)
            candidates = [*nearest, *_of_family(self._source.addresses, destination)]
        else:
            candidates = self.gateways(self.sender, destination) if self.sender else []
        return next(iter(candidates), self._source.addresses[0])

    def _overlay_addresses(self, host: PeerName) -> tuple[Address, ...]:
        workload = self._policy.tables.classes.workloads.get((host, EXPOSED[0]))
        return () if workload is None else workload.addresses

    def _port_numbered(self, number: int) -> Port:
        return self._port._replace(number=number)


def unknown_bindings(container: KnownContainer) -> str:
    """Explain that a port may be one of the published ports that a container's description omits."""
    return (
        f"only the first {PUBLISHED_MAX} port bindings of {container.name} are known; if 'docker port' on its host "
        "lists this port, its ingress policies decide, for the container's own port"
    )


def _publication(target: KnownContainer, binding: PublishedPort) -> Verdict:
    return note(f"Docker publishes port {binding.port} of {target.name} as port {binding.host_port}")


def _of_endpoints(verdicts: Sequence[Verdict]) -> Verdict:
    """Return the verdict on a service, which is denied only if every endpoint is."""
    best = min(verdicts, key=lambda verdict: verdict.is_denied, default=Verdict())
    denied = [verdict for verdict in verdicts if verdict.is_denied]
    if best.is_denied or not denied:
        return best
    partly = f"but connections to {len(denied)} of its {len(verdicts)} endpoints are denied:"
    return best + note(partly, *denied[0].lines)


def _unchecked(endpoints: int) -> Verdict:
    """Return a note if a service has more endpoints than are evaluated."""
    if endpoints <= ENDPOINTS_MAX:
        return Verdict()
    return note(f"not checked: {endpoints - ENDPOINTS_MAX} of its {endpoints} endpoints")


def _of_family(addresses: Sequence[Address], example: Address) -> list[Address]:
    return [address for address in addresses if is_v4(address) == is_v4(example)]


def _publishing_network(container: KnownContainer) -> str:
    """Docker publishes ports on the network that has the default route."""
    return container.record.default_route if container.record else ""

"""Chooses the route of a connection, and follows it to the policies that it meets.

`host_ports` continues at published ports and services, and `interface_checks` evaluates the policies at an interface.
`tests/docker/versions/test_why_agrees_with_packets.py` compares the result with real packets.
"""

from collections.abc import Sequence
from functools import partial

from core.containers.published_ports import is_loopback
from core.defaults import DNS_PORT
from core.policy.bypass import OVERLAY_ROUTES, network_towards
from core.policy.coverage import LOCALHOST
from core.policy.explain import Port, policy_verdict
from core.types import Address, address_of, cidr_of, subnet_of
from core.views.paths.host_ports import HostIndex, HostPorts
from core.views.paths.interface_checks import InterfaceChecks, route_text, to_itself
from core.views.paths.known_containers import KnownContainer
from core.views.paths.obstacles import Path, off_overlay
from core.views.paths.verdict import Outcome, Verdict, note
from core.views.snapshot import Snapshot

MULTICAST = (subnet_of("224.0.0.0/4"), subnet_of("ff00::/8"))


class PolicyChecks:
    """The checks of one connection, on a path without obstacles. Every method may raise `AmbiguousTarget`."""

    def __init__(self, snapshot: Snapshot, index: HostIndex, path: Path, port: Port) -> None:
        self._context, self._policy = snapshot.context, snapshot.policy
        self._containers = index.containers
        self._path = path
        self._port = port
        self._source, self._target = path.source.network_owner, path.target.network_owner
        self._interfaces = InterfaceChecks(snapshot)
        self._hosts = HostPorts(snapshot, index, self._source, port, gateway_bridge=path.gateway_bridge)

    def explain(self, resolvers: Sequence[Address]) -> Verdict:
        """Return the verdict, whose first line is the headline. `resolvers` are this host's DNS servers."""
        verdict = self._follow(resolvers)
        if not self._policy.tables.policies and (verdict is None or verdict.outcome is Outcome.ALLOWED):
            return self._without_policies()
        if verdict is None:
            return self._on_overlay() + self._sidecar_notes()
        headline = f"{verdict.outcome}: {self._path.source.name} to {self._path.target.name} on {self._port.text}"
        return note(headline) + verdict + self._sidecar_notes()

    def _follow(self, resolvers: Sequence[Address]) -> Verdict | None:
        """Return None for a connection that only crosses the overlay, without NAT or exemptions."""
        for end in (self._source, self._target):
            if end.peer == self._context.me and end.holder in self._policy.unidentified:
                cause = f"Docker has not described {end.name} yet, so its policies are unknown; see 'weave doctor'"
                return Verdict(Outcome.DENIED, (cause,))
        if self._path.export:
            return self._hosts.to_endpoint(*self._path.export, self._source.addresses)
        if self._path.host_bridge:
            return self._interfaces.enter(self._target, self._path.host_bridge, [LOCALHOST], self._port)
        if self._path.bridge:
            return self._interfaces.across_bridge(self._source, self._target, self._path.bridge, self._port)
        if self._source.is_unattached:
            return self._from_unattached() + self._unselectable(self._source)
        if self._target.is_unattached:
            return self._unselectable(self._target)
        if self._source.is_container:
            return self._from_container(resolvers)
        return self._from_machine()

    # Each kind of source.

    def _from_container(self, resolvers: Sequence[Address]) -> Verdict | None:
        client, destination = self._path.addresses()
        if is_loopback(destination):
            return to_itself(self._source)
        if network := self._docker_network():
            return self._through_bridge(network, destination, resolvers)
        if destination in map(address_of, self._context.config.dns_server_addresses):
            return note("DNS queries are exempt from policies", *self._interfaces.external_names(self._source).lines)
        egress = partial(self._interfaces.egress, self._source, destination, self._port)
        if self._hosts.host_with(destination) == self._source.peer:
            verdict = self._hosts.arrive_from_own_container(client, destination)
        elif arrival := self._hosts.arrive(destination):
            verdict = egress() + arrival
        else:
            verdict = None
        if _lacks_route(self._source, destination):
            cause = f"{self._source.name} is only on internal networks, so it has no route there unless it adds one"
            return Verdict(Outcome.NO_ROUTE, (cause,)) + (verdict or egress())
        return verdict

    def _from_machine(self) -> Verdict | None:
        """The source is a host, or an external client."""
        client = self._source.addresses[0]
        is_targets_host = bool(self._target.peer) and self._hosts.sender == self._target.peer
        is_on_overlay = self._source.peer or (is_targets_host and not is_loopback(client))
        # A user who names a container for an external client means its published port.
        means_published_port = not is_on_overlay and not self._path.is_by_address
        if means_published_port and (verdict := self._hosts.published_by(self._target, client)):
            return verdict
        _, destination = self._path.addresses()
        if is_targets_host and self._target.is_container:
            return note("a host always reaches its own containers")
        if neighbour := self._neighbour_at(destination):
            return self._interfaces.enter_from_host(*neighbour, self._port)
        return self._hosts.arrive(destination)

    def _from_unattached(self) -> Verdict:
        """The source has no egress policies, but its connection may reach a container that has ingress policies."""
        source = self._source
        if not source.has_own_network:
            return self._from_unknown_namespace()
        destination = self._target.addresses[0]
        if is_loopback(destination):
            return to_itself(source)
        if neighbour := self._neighbour_at(destination):
            target, network = neighbour
            if source.is_on(network):
                return self._interfaces.across_bridge(source, target, network, self._port)
        return self._beyond_bridge(destination)

    def _from_unknown_namespace(self) -> Verdict:
        """The source has the host's network, that of an unattached container, or none; the facts do not say which."""
        if not self._target.is_container:
            destination = self._target.addresses[0]
            if not self._neighbour_at(destination) and not self._hosts.arrive(destination):
                return Verdict()
        advice = "use the host's address as the source, or the container whose network it shares"
        return Verdict(Outcome.UNKNOWN, (f"the result depends on the network_mode of {self._source.name}; {advice}",))

    # Steps.

    def _through_bridge(self, network: str, destination: Address, resolvers: Sequence[Address]) -> Verdict:
        """The source sends the connection through one of Docker's networks."""
        neighbour = self._neighbour_at(destination)
        if neighbour is None:
            return self._leave(network, destination, resolvers) + self._beyond_bridge(destination)
        target, targets_network = neighbour
        if self._source.is_on(targets_network):
            return self._interfaces.across_bridge(self._source, target, targets_network, self._port)
        leaving = self._interfaces.leave(
            self._source, network, destination, self._port, target.identity_on(targets_network)
        )
        return leaving + self._beyond_bridge(destination)

    def _beyond_bridge(self, destination: Address) -> Verdict:
        """The source's host routes the connection from one of Docker's networks, but never to the overlay."""
        return self._hosts.arrive(destination) or Verdict()

    def _leave(self, network: str, destination: Address, resolvers: Sequence[Address]) -> Verdict:
        verdict = self._interfaces.leave(self._source, network, destination, self._port)
        is_dns = self._port.number == DNS_PORT and not self._port.text.endswith("sctp")
        if not (verdict.is_denied and is_dns):
            return verdict
        if (names := self._interfaces.external_names(self._source)).is_denied:
            return verdict + names
        if destination in resolvers:
            return note(route_text(self._source, network), "queries to the host's DNS servers are exempt from policies")
        if self._source.peer == self._context.me:
            return verdict
        host = self._path.labels.of(self._source.peer)
        return verdict + note(f"the DNS servers of {host} are exempt, and only it knows them: run this there")

    def _on_overlay(self) -> Verdict:
        client, destination = self._path.addresses()
        flow = (client, destination, self._port)
        verdict = Verdict.of(policy_verdict(self._context, self._policy, flow, self._target.record))
        if not verdict.is_denied and any(destination in block for block in MULTICAST):
            verdict += note("that is the sender's side; the ingress rules of each receiver must allow the sender")
        return verdict

    def _without_policies(self) -> Verdict:
        verdict = note("allowed: there is no network policy")
        if network := self._path.bridge or self._docker_network():
            verdict += note(route_text(self._source, network))
        return verdict

    def _unselectable(self, container: KnownContainer) -> Verdict:
        cause, remedy, _ = off_overlay(container, self._path.labels.of(container.peer))
        effect = "so no policy can select it, and only Docker knows its routes and published ports"
        return Verdict(Outcome.NOT_RESTRICTED, (cause, effect, remedy))

    def _sidecar_notes(self) -> Verdict:
        lines = (
            f"no policy can select {end.name}, a sidecar; select {end.owner.name}, whose network it shares"
            for end in (self._path.source, self._path.target)
            if end.owner
        )
        return note(*lines)

    # Lookups.

    def _docker_network(self) -> str:
        """Return the Docker network through which the source sends the connection; empty for the overlay."""
        record = self._source.record
        return network_towards(record, self._path.addresses()[1]) if record else ""

    def _neighbour_at(self, address: Address) -> tuple[KnownContainer, str] | None:
        """Return the container of the source's host that has an address on a Docker network, and that network."""
        for container in self._containers.get(self._hosts.sender, ()):
            if network := container.network_with(address):
                return container, network
        return None


def _lacks_route(source: KnownContainer, destination: Address) -> bool:
    """Return whether the overlay has no route either. Only the routes of the plugin's containers are known."""
    if not source.endpoints:
        return False
    routes = (*source.interfaces, *map(cidr_of, OVERLAY_ROUTES))
    return not any(destination in route.subnet for route in routes)

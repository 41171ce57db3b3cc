"""Answers `weave why web db:5432` from what this host knows. It sends no packets.

This module finds the source, and the containers that the target's name means to it. `core.views.why.obstacles` checks
the path to each, and `policy_checks` the policies. The response begins with the verdict.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from core.attach.exposure import host_addresses, open_subnets
from core.containers.description import READY
from core.defaults import DOCKER_NETWORK
from core.dns.queriers import Querier, RelayClient
from core.dns.resolution import Resolution, Rule
from core.dns.served_names import ServedNames
from core.effects import Ok, Refusal
from core.health.problems import Problem
from core.ipam.peer_names import PeerLabels
from core.policy.explain import AmbiguousTarget, parse_port
from core.services.registry import IMPORT
from core.types import Address, Cidr, PeerName, address_of, address_text, is_v4
from core.views.container_findings import listed
from core.views.containers import container_state, host_states, routed_states
from core.views.snapshot import Snapshot
from core.views.why.known_containers import KnownContainer, known_containers
from core.views.why.obstacles import Obstacle, Path, first_obstacle, readiness_note
from core.views.why.policy_checks import PolicyChecks
from core.views.why.verdict import Outcome, Verdict

RULE_TEXTS = {
    Rule.PRIVATE: "as a link, or on one of Docker's own networks",
    Rule.GROUP: "within the source's DNS group",
    Rule.PROJECT: "within the source's Compose project",
    Rule.UNREACHABLE_HOST: "to its last address, because it is placed on a host that is unreachable",
    Rule.NETWORK: "on the source's networks",
    Rule.LOCAL_CONTAINER: "to the container with that name on the source's host",
    Rule.DOMAIN: "in the weave domain",
}


def explain_connection(
    snapshot: Snapshot, source: str, target: str, port: str, *, resolvers: Sequence[str] = ()
) -> Ok | Refusal:
    """Return the explanation, or what is wrong with the arguments. O(all facts).

    `resolvers` are the addresses of the DNS servers that this host's Docker containers use.
    """
    try:
        lines = ConnectionExplainer(snapshot, resolvers).lines(source, target, port)
    except AmbiguousTarget as error:
        return Refusal(_printable(str(error)))
    return Ok("\n  ".join(map(_printable, lines)) + "\n")


class ConnectionExplainer:
    """The containers and hosts of a snapshot, for any number of queries. O(all facts) to create."""

    def __init__(self, snapshot: Snapshot, resolvers: Sequence[str] = ()) -> None:
        self.snapshot = snapshot
        self.resolvers = tuple(map(address_of, resolvers))
        self.hosts = routed_states(snapshot.status, host_states(snapshot.status, snapshot.facts))
        self.labels = PeerLabels(snapshot.context)
        self.containers = known_containers(snapshot.context)
        # An address means its owner, not a sidecar, and preferably a local one.
        owners = (it for it in reversed(self.containers) if it.record is None or it.record.holders)
        self.owners = {cidr.address: it for it in owners for cidr in it.interfaces}

    def lines(self, source: str, target: str, port: str) -> list[str]:
        """Return the verdict, both ends, and the details. Raises: AmbiguousTarget."""
        return _Connection(self, source, target, port).lines()


class _Connection:
    """One query. Every method may raise `AmbiguousTarget`."""

    def __init__(self, network: ConnectionExplainer, source: str, target: str, port: str) -> None:
        self._source_name, self._target_name, self._port = source, target, parse_port(port)
        self._snapshot, self._context = network.snapshot, network.snapshot.context
        self._hosts, self._labels, self._resolvers = network.hosts, network.labels, network.resolvers
        self._containers, self._owners = network.containers, network.owners
        self._sources = self._find_sources(source)
        self._source = self._sources[0]

    def lines(self) -> list[str]:
        """Return the verdict, both ends, and the details."""
        source, name = self._source, self._target_name
        address = _address(name)
        resolution = self._resolve(name) if address is None else None
        targets = self._at([address]) if address is not None else self._find_targets(name, resolution)
        ends = [f"from {self._title(source)}", f"to {listed(map(self._title, targets)) or name}"]
        if len(self._sources) > 1:
            ends.append(f"the source also matches {listed(map(self._title, self._sources[1:]))}")
        if resolution is not None and resolution.members:
            ends.append(f"{name} resolves {RULE_TEXTS[resolution.rule]}")
        # Without our DNS server, a name only identifies the target.
        resolution = resolution if source.peer and self._context.config.dns else None
        paths = [self._path(target, resolution) for target in targets]
        if obstacle := first_obstacle(paths) if paths else self._without_container(name, resolution):
            return [f"{obstacle.verdict}: {self._source_name} to {name}", *ends, obstacle.cause, obstacle.remedy]
        verdict = max(map(self._verdict, paths), key=lambda verdict: verdict.outcome.severity)
        headline, *details = verdict.lines
        conclusion = self._conclusion(paths) if verdict.outcome is Outcome.ALLOWED else ()
        return [headline, *ends, *details, *conclusion]

    def _path(self, target: KnownContainer, resolution: Resolution | None) -> Path:
        facts, host = self._context.facts, self._source.peer
        return Path(
            *(self._source, target, self._target_name, resolution, self._hosts, self._labels),
            host_subnets=[cidr.subnet for cidr in host_addresses(facts, host)],
            gateway_subnets=open_subnets(facts, host),
        )

    def _find_sources(self, text: str) -> Sequence[KnownContainer]:
        """Return the source. Of a service, it is a ready replica, which the others follow."""
        if (address := _address(text)) is not None:
            return [self._owners[address]] if address in self._owners else self._at([address])
        matches = [it for it in self._containers if it.is_called(text)] or self._matches(text)
        if not matches:
            raise _not_found(text, "")
        is_local_name = matches[0].peer == self._context.me and matches[0].name == text
        if is_local_name:
            return matches
        matches.sort(key=lambda it: container_state(it.record, self._hosts.get(it.peer)) != READY or not it.interfaces)
        return self._one_service(text, matches)

    def _find_targets(self, name: str, resolution: Resolution | None) -> Sequence[KnownContainer]:
        """Return the containers that a name resolves to, or else those that the user probably means."""
        source, matches = self._source, self._matches(name)
        resolved = self._at([Address(int.from_bytes(it.address)) for it in resolution.members] if resolution else [])
        if any(it.peer for it in resolved):
            return resolved
        if found := [replace(it, interfaces={}) for it in matches if source.shared_bridge(it)] or resolved:
            return found
        if resolution is not None and resolution.rule is Rule.PRIVATE:
            return []
        group = source.record.group if source.record else ""
        own = [it for it in matches if it.project and it.project == source.project]
        own = own or [it for it in matches if group and it.record and it.record.group == group]
        called = [it for it in matches if it.is_called(name)]
        near = [it for it in matches if it.shares_network(source)]
        found = own or (called and self._one_service(name, called)) or near or matches
        # If a replica is running, the stopped ones are not why the name fails.
        return [it for it in found if it.interfaces or it.bridges] or found

    def _matches(self, text: str) -> list[KnownContainer]:
        return [it for it in self._containers if it.answers_to(text, self._context.config.domain)]

    def _one_service(self, text: str, matches: list[KnownContainer]) -> list[KnownContainer]:
        if len({(it.project, it.service or it.name) for it in matches}) > 1:
            candidates = listed(map(self._title, matches))
            raise AmbiguousTarget(f"{text} is ambiguous, it matches {candidates}: use one of these names or addresses")
        return matches

    def _at(self, addresses: Sequence[Address]) -> list[KnownContainer]:
        """Return the containers with some addresses. Each keeps only those among its interfaces."""
        found: dict[tuple[str, str], KnownContainer] = {}
        for address in addresses:
            external = {Cidr(address, 32 if is_v4(address) else 128): ""}
            owner = self._owners.get(address, KnownContainer(PeerName(""), address_text(address), interfaces=external))
            container = found.setdefault((owner.peer, owner.name), replace(owner, interfaces={}))
            container.interfaces |= {cidr: name for cidr, name in owner.interfaces.items() if cidr.address == address}
        return list(found.values())

    def _resolve(self, name: str) -> Resolution:
        source = self._source
        neighbours = (
            self._client(it) for it in self._containers if it.peer == source.peer and it.name.lower() == name.lower()
        )
        # A sidecar sends its queries to its owner's relay.
        querier = Querier(self._client(source.network_owner))
        served = ServedNames(self._context.config, self._snapshot.served_names, neighbours)
        resolution = served.resolve(name, querier)
        return resolution if source.interfaces else Resolution(Rule.NOT_ON_NETWORKS)

    def _client(self, container: KnownContainer) -> RelayClient:
        """Return a container as its DNS server sees it. Only its own host knows its private names."""
        endpoints = container.endpoints
        if settings := next(filter(None, map(self._snapshot.relays.get, endpoints)), None):
            return RelayClient.of(settings)
        named = tuple(network for network in container.networks if network not in ("", DOCKER_NETWORK))
        name, cidrs = container.name.lower() if endpoints else "", tuple(map(str, container.interfaces))
        return RelayClient(cidrs, name, container.project, {}, named, DOCKER_NETWORK not in container.networks)

    def _without_container(self, name: str, resolution: Resolution | None) -> Obstacle:
        source = self._source
        if resolution is not None and resolution.rule is Rule.PRIVATE:
            cause = f"{name} is a stopped container that is linked to {source.name}, or shares a local network with it"
            return Obstacle(cause, f"on {self._labels.of(source.peer)}, find it with 'docker ps -a', and start it")
        if service := next((it for it in self._snapshot.status.services if it.name == name), None):
            causes = (f"the service {name} does not resolve for {source.name}", service.problem)
            return Obstacle(": ".join(filter(None, causes)), service.advice or "see 'weave service ls'")
        if not source.project:
            raise _not_found(name, "")
        project = [it for it in self._containers if it.project == source.project]
        hint = f". If it is a service of {source.project}, run 'weave compose-up' on its host"
        if detached := listed(self._title(it) for it in project if not it.interfaces):
            hint += f". It may also be an alias of a container that is stopped or not on the network: {detached}"
        raise _not_found(name, hint)

    def _verdict(self, path: Path) -> Verdict:
        return PolicyChecks(self._snapshot, self._containers, path, self._port).explain(self._resolvers)

    def _conclusion(self, paths: Sequence[Path]) -> Iterator[str]:
        """Yield what can still be wrong with an allowed connection."""
        source, name = self._source, self._target_name
        targets = [path.target for path in paths if path.target.peer]
        yield from self._name_notes(paths[0])
        if source.project and (
            others := listed(it.project for it in targets if it.project not in ("", source.project))
        ):
            yield f"the target belongs to the Compose project {others}, not to {source.project}"
        services = {f"{it.project}/{it.service}" for it in targets}
        for problem in self._snapshot.projects.problems:
            if problem.kind == Problem.VOLUME_SPLIT and problem.subject in services:
                yield from (problem.result, problem.advice)
        if notes := list(self._import_notes(paths[0])):
            yield from notes
        elif note := next(filter(None, map(readiness_note, paths)), ""):
            yield f"the network is fine, but {note}"
        elif targets:
            has_ipv4 = all(any(is_v4(cidr.address) for cidr in end.interfaces) for end in (source, targets[0]))
            is_ipv6 = any(not is_v4(it.address) for it in targets[0].interfaces) and not has_ipv4
            listen = f"{'[::]' if is_ipv6 else '0.0.0.0'}:{self._port.number}"
            yield f"the network is fine; if connections fail, check that {name} listens on {listen}, not on localhost"

    def _import_notes(self, path: Path) -> Iterator[str]:
        """Yield what can fail between an importing host and the server behind it."""
        addresses = [cidr.address for cidr in path.target.interfaces]
        for service in self._snapshot.status.services:
            is_port = (service.kind, service.port) == (IMPORT, self._port.number)
            if is_port and any(endpoint.address in addresses for endpoint in service.endpoints):
                yield from filter(None, (service.problem, service.advice, *service.caveats))

    def _name_notes(self, path: Path) -> Iterator[str]:
        """Yield the reasons why the source may not get the target's address from DNS."""
        source, host = path.source, self._labels.of(path.source.peer)
        if path.resolution is None or path.bridge:
            return
        if not path.resolution.members and path.target.name == path.name and "/" not in path.name:
            yield f"the name {path.name} does not resolve for {source.name}; use the address, or 'weave dns-add'"
        if source.peer != self._context.me:
            if source.bridges:
                yield f"names on the source's bridges take precedence, and only {host} knows them"
        elif source.endpoints and not any(map(self._snapshot.relays.get, source.endpoints)):
            yield f"{source.name} has no DNS relay: unless it uses our DNS server, it resolves only names on {host}"

    def _title(self, container: KnownContainer) -> str:
        if not container.peer:
            return f"{container.name} (not a container on the network)"
        addresses = " ".join(address_text(cidr.address) for cidr in container.interfaces)
        return f"{container.name} on {self._labels.of(container.peer)}" + (f" ({addresses})" if addresses else "")


def _address(text: str) -> Address | None:
    try:
        return address_of(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        return None


def _not_found(text: str, hint: str) -> AmbiguousTarget:
    return AmbiguousTarget(f"no container named {text[:64]!r} is on the network; see 'weave ls'{hint}")


def _printable(text: str) -> str:
    """Replace control characters, which names from other hosts may contain."""
    return "".join(char if char.isprintable() else "?" for char in text)

"""Finds what keeps one container from reaching another, apart from network policies, and names the remedy.

The advice never connects a container to another project because that project happens to have a service of the name.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from shlex import quote
from typing import NamedTuple

from core.containers.description import PAUSED, READY, STOPPED
from core.defaults import DOCKER_NETWORK, GATEWAY_NETWORK
from core.dns.resolution import Resolution
from core.networks.advice import replace_bridge
from core.policy.bypass import network_text
from core.policy.explain import AmbiguousTarget
from core.services.status import EndpointStatus, ServiceStatus
from core.types import Address, Cidr, PeerName, Subnet, address_text, is_v4
from core.views.containers import COMPLETED, NOT_ADMITTED, RESTARTING, REVOKED, UNREACHABLE, container_state
from core.views.paths.known_containers import KnownContainer, are_neighbours
from core.wording.peer_names import PeerLabels

NOT_RUNNING = {
    STOPPED: ("is stopped", "see 'docker logs {name}', and run 'docker start {name}'"),
    COMPLETED: ("has exited: it is a job that has completed", "see 'docker logs {name}' if it should keep running"),
    RESTARTING: ("is in a crash loop: Docker keeps restarting it", "see 'docker logs {name}'"),
    PAUSED: ("is paused", "run 'docker unpause {name}'"),
}
"""The states in which a container accepts no connections, each with its remedy."""


class Obstacle(NamedTuple):
    """Why a connection fails."""

    cause: str
    remedy: str
    verdict: str = "unreachable"


@dataclass(frozen=True, slots=True)
class Path:
    """A source and one container that it tries to reach."""

    source: KnownContainer
    target: KnownContainer
    name: str
    """The target as the user gave it."""
    resolution: Resolution | None
    """None if DNS is not involved."""
    host_states: Mapping[PeerName, str]
    labels: PeerLabels
    host_subnets: Sequence[Subnet] = ()
    """The subnets of the overlay in which the source's host has an address."""
    gateway_bridge: Cidr | None = None
    """The address of the source's host on `docker_gwbridge`, if that is known."""
    export: tuple[ServiceStatus, PeerName, EndpointStatus] | None = None
    """The export, its host and the endpoint through which an external client reaches the target."""
    host_bridge: str = ""
    """The bridge on which the target's own host connects to it."""

    @property
    def bridge(self) -> str:
        """The local network that the connection uses instead of the overlay; empty for none."""
        if self.target.interfaces:
            return ""
        return next(iter(self.source.shared_bridges(self.target)), "")

    @property
    def is_routed_by_docker(self) -> bool:
        """Whether Docker may connect the two ends through a host, although they share no network."""
        source, target = self.source, self.target
        if not source.is_container:
            return target.is_unattached
        if not target.is_container:
            return source.is_unattached
        if source.has_own_network:
            return False
        # It may have the host's network, or be a sidecar of the target's neighbour on a bridge.
        is_in_hosts_subnet = any(subnet in self.host_subnets for subnet in target.subnets)
        return is_in_hosts_subnet or (source.peer == target.peer and bool(target.bridges))

    @property
    def is_by_address(self) -> bool:
        """Whether the user has given one of the target's addresses instead of a name."""
        return any(address_text(cidr.address) == self.name.strip("[]").lower() for cidr in self.target.interfaces)

    @property
    def needs_overlay(self) -> bool:
        """Whether the connection fails unless each container at its ends is attached."""
        return not self.bridge and not self.is_routed_by_docker

    @property
    def is_unresolved(self) -> bool:
        """Whether the name is a service or an alias of the target, but not for this source."""
        is_missing = self.resolution is not None and not self.resolution.members
        return is_missing and self.needs_overlay and not self.target.is_called(self.name)

    @property
    def split_bridge(self) -> tuple[KnownContainer, str] | None:
        """An end and its bridge, if the other end is on a network of that name, but not on that bridge."""
        for end, other in ((self.source, self.target), (self.target, self.source)):
            if bridge := next((name for name in end.bridges if name in (*other.bridges, *other.networks)), ""):
                return end, bridge
        return None

    @property
    def is_isolated(self) -> bool:
        """Whether subnet isolation separates the two ends. It does not apply to hosts, which route."""
        if not (self.needs_overlay and self.source.is_container and self.target.is_container):
            return False
        return not any(map(self.source.reaches, self.target.interfaces))

    def addresses(self) -> tuple[Address, Address]:
        """Return the source and the destination address, on a shared network if possible. Raises: AmbiguousTarget."""
        pairs = [
            (ours, theirs)
            for ours in self.source.interfaces
            for theirs in self.target.interfaces
            if is_v4(ours.address) == is_v4(theirs.address)
        ]
        if not pairs:
            raise AmbiguousTarget(f"{self.source.name} and {self.name} have no addresses of the same family")
        shared = [(ours, theirs) for ours, theirs in pairs if are_neighbours(ours, theirs)]
        on_link = [(ours, theirs) for ours, theirs in pairs if theirs.address in ours.subnet]
        own, destination = (shared or on_link or pairs)[0]
        return own.address, destination.address

    def state_of(self, end: KnownContainer) -> str:
        """Return the state of one end, as `weave ls` shows it."""
        return container_state(end.record or end.local, self.host_states.get(end.peer)) if end.peer else READY


def first_obstacle(paths: Sequence[Path]) -> Obstacle | None:
    """Return the earliest obstacle on any of the paths. Raises: AmbiguousTarget."""
    of_ends = (_source_host, _other_project, _target_state, _source_state)
    checks = (*of_ends, _network, _subnet, _host_network, _name, _gateway_bridge)
    return next(filter(None, (check(path) for check in checks for path in paths)), None)


def readiness_note(path: Path) -> str:
    """Describe a target that is running, but not ready; empty if it is ready."""
    name, state, host = path.target.name, path.state_of(path.target), path.labels.of(path.target.peer)
    return "" if state == READY else f"{name} is {state}; on {host}, see 'docker logs {quote(name)}'"


def off_overlay(end: KnownContainer, host: str) -> Obstacle:
    """Describe a container that is on none of our networks."""
    cause = f"{end.name} is not on a network that spans hosts"
    if end.bridges:
        cause += f": {', '.join(end.bridges)} is a local bridge on {host}"
    details = f"'weave why {quote(end.name)}'"
    if not end.project:
        return Obstacle(cause, f"on {host}, run {details}")
    convert = f"run 'weave compose-up' in the directory of {end.project}"
    if not end.has_own_network:
        modes = "with network_mode host or none, it joins no network, and a sidecar has those of its owner"
        return Obstacle(cause, f"{modes}; on {host}, see {details}")
    if not end.bridges:
        return Obstacle(cause, f"on {host}, remove any 'network_mode' from its service, and then {convert}")
    kept = "if that keeps the bridge, as for a fixed subnet, add a converted network to the service"
    external = "".join(_if_external(end, bridge) for bridge in end.bridges[:1])
    return Obstacle(cause, f"on {host}, {convert}; {kept}{external}")


def _if_external(end: KnownContainer, bridge: str) -> str:
    """Compose prefixes the names of a project's own networks, unless its file sets them."""
    return "" if bridge.startswith(f"{end.project}_") else f". If {bridge} is external: {replace_bridge(bridge)}"


def _source_host(path: Path) -> Obstacle | None:
    return _state(path, path.source) if path.state_of(path.source) == UNREACHABLE else None


def _other_project(path: Path) -> Obstacle | None:
    source, target = path.source, path.target
    if not (path.is_unresolved and source.project and target.project) or source.project == target.project:
        return None
    if path.split_bridge:
        return None
    # A service on a shared network is meant for other projects, so its own state is the cause.
    if path.state_of(target) in (UNREACHABLE, *NOT_RUNNING) and target.has_name_on_network_of(source):
        return None
    return Obstacle(
        f"{path.name} does not resolve for the Compose project {source.project}, which has no such service on the "
        f"network; {target.name} belongs to the project {target.project}",
        f"start {path.name} in {source.project} with 'weave compose-up'; or, if these are one application, give it one "
        "project name: set the same 'name:' in its Compose file on all hosts. Keep the name that has the data",
    )


def _target_state(path: Path) -> Obstacle | None:
    return _state(path, path.target)


def _source_state(path: Path) -> Obstacle | None:
    # A client often crashes because the connection fails, so the cause lies further on.
    is_between_crashes = path.state_of(path.source) == RESTARTING and (path.source.interfaces or path.bridge)
    return None if is_between_crashes else _state(path, path.source)


def _state(path: Path, end: KnownContainer) -> Obstacle | None:
    state, host = path.state_of(end), path.labels.of(end.peer)
    if state == UNREACHABLE:
        cause = f"{host}, the host of {end.name}, is unreachable from this host"
        if path.host_states.get(end.peer) in (REVOKED, NOT_ADMITTED):
            return Obstacle(f"{cause}: it is {path.host_states[end.peer]}", "see 'weave doctor'")
        return Obstacle(cause, f"check that {host} is up; if it is, run 'weave doctor' there and on this host")
    if state in NOT_RUNNING:
        cause, remedy = NOT_RUNNING[state]
        return Obstacle(f"{end.name} {cause}", f"on {host}, {remedy.format(name=quote(end.name))}")
    return off_overlay(end, host) if path.needs_overlay and not end.interfaces else None


def _network(path: Path) -> Obstacle | None:
    """Explain isolated ends by the names of their networks, if these differ. Otherwise `_subnet` explains them."""
    source, target = path.source, path.target
    if not path.is_isolated or any(network in source.networks for network in target.networks):
        return None
    ours, theirs = (", ".join(end.docker_networks) for end in (source, target))
    cause = f"they share no network: {source.name} is on {ours}, and {target.name} is on {theirs}"
    if path.split_bridge:
        end, bridge = path.split_bridge
        cause += f"; {bridge} is a local bridge on {path.labels.of(end.peer)}"
        convert = f"run 'weave compose-up' in the project's directory on both hosts{_if_external(end, bridge)}"
        return Obstacle(cause, convert if end.project else replace_bridge(bridge))
    if source.project:
        remedy = "add a common network to both in the Compose file, and run 'weave compose-up' on their hosts"
    elif source.record and source.record.holders and not (target.project and path.is_unresolved):
        command = f"docker network connect {quote(target.docker_networks[0])} {quote(source.name)}"
        remedy = f"on {path.labels.of(source.peer)}, run '{command}'"
    else:
        remedy = f"if {target.name} is the intended target, put both on a common network"
    return Obstacle(cause, remedy)


def _subnet(path: Path) -> Obstacle | None:
    source, target = path.source, path.target
    if not path.is_isolated:
        return None
    # Ends without a common family are refused.
    path.addresses()
    remedy = "attach both to one subnet; if they should be in one already, see 'weave doctor'"
    if source.record and source.record.default_route:
        route = f"{source.name} sends it through {network_text(source.record.default_route)}"
        return Obstacle(f"the target is in another subnet, so {route}", remedy, "not on the overlay")
    return Obstacle(f"{target.name} is in another subnet, and subnets are isolated from each other", remedy)


def _host_network(path: Path) -> Obstacle | None:
    """Explain a host that is exposed, but not on the target's named network. It may reach its own on a bridge."""
    source, target = path.source, path.target
    if not source.peer or source.is_container or not target.is_container or not target.interfaces:
        return None
    if source.peer == target.peer or DOCKER_NETWORK in target.networks:
        return None
    if any(it in subnet for it in target.addresses for subnet in path.host_subnets):
        return None
    network = target.networks[0]
    cause = f"{source.name} is not exposed on {network}, the network of {target.name}"
    return Obstacle(cause, f"on {path.labels.of(source.peer)}, run 'weave expose --network {quote(network)}'")


def _name(path: Path) -> Obstacle | None:
    if not path.is_unresolved:
        return None
    return Obstacle(
        f"{path.name} does not resolve for {path.source.name}: it belongs to another network or DNS group",
        f"use the address of {path.target.name}, or another of its names from 'weave status dns'",
    )


def _gateway_bridge(path: Path) -> Obstacle | None:
    bridge, record = path.gateway_bridge, path.source.network_owner.record
    if bridge is None or record is None or record.default_route != GATEWAY_NETWORK or path.target.peer:
        return None
    if not any(address in bridge.subnet and address != bridge.address for address in path.target.addresses):
        return None
    cause = f"{path.name} is on {GATEWAY_NETWORK}, where Docker drops the traffic between containers"
    return Obstacle(cause, "put both containers on a common network, and use the target's name")

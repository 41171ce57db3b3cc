"""Lists what depends on some hosts, before `weave rmpeer` or `weave reset` takes them out of the network.

It is a pure view of the facts, so for a dead host it shows what that host last reported. Each section has a limit.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property

from core.compose.claim_facts import claims_in_force
from core.effects import Refusal
from core.facts.membership import has_left
from core.ipam.address_range import amount
from core.ipam.removal.quorum import required_voters
from core.ipam.removal.receipts import isolation_refusal
from core.ipam.removal.takeover import resolve_targets
from core.services.command_text import move_advice
from core.services.status import ServiceStatus
from core.types import PeerName
from core.views.containers import attached_containers, host_states
from core.views.projects.types import ComposeProject
from core.views.snapshot import Snapshot
from core.views.sole_relay import sole_relay_note
from core.views.topology_map.container_names import ContainerNames
from core.wording.lists import abridged_set, first_items
from core.wording.peer_names import PeerLabels

LINES_MAX = 50
"""The lines of one section."""


@dataclass(frozen=True, slots=True)
class DeparturePreview:
    """Text for people. It contains names from other hosts."""

    lines: list[str]
    obstacle: str
    """Why the command would not succeed now, unless it is forced; empty if no reason is known."""


def reset_preview(snapshot: Snapshot) -> DeparturePreview:
    """Return the effect of `weave reset` on this host. O(all facts)."""
    lines = _Departure(snapshot, (snapshot.context.me,)).lines("The reset of")
    return DeparturePreview(lines, isolation_refusal(snapshot.context))


def removal_preview(snapshot: Snapshot, names: tuple[str, ...]) -> DeparturePreview | Refusal:
    """Return the effect of `weave rmpeer`, or why it would refuse these names. O(all facts)."""
    targets = resolve_targets(snapshot.context, names, _addresses_by_owner(snapshot), lambda _: "")
    if isinstance(targets, str):
        return Refusal(targets)
    peers = tuple(map(PeerName, targets))
    return DeparturePreview(_Departure(snapshot, peers).lines("The removal of"), _absent_voters(snapshot, peers))


class _Departure:
    def __init__(self, snapshot: Snapshot, peers: Collection[PeerName]) -> None:
        self._snapshot = snapshot
        self._peers = dict.fromkeys(peers)
        self._labels = PeerLabels(snapshot.context)

    def lines(self, subject: str) -> list[str]:
        sections = {
            "Addresses": self._addresses(),
            "Containers that leave the network": self._containers(),
            "Compose projects": self._projects(),
            "Data, which is neither copied nor deleted": self._data(),
            "Exports and imports": self._services(),
            "Connections": self._connections(),
        }
        lines: list[str] = []
        for title, section in sections.items():
            if items := first_items(list(section), LINES_MAX):
                lines += (f"  {title}:", *(f"    {item}" for item in items))
        hosts = self._labels.listed(self._peers)
        if not lines:
            return [f"{subject} {hosts} affects no address, container, project, data, export or connection."]
        return [f"{subject} {hosts} affects:", *lines]

    def _addresses(self) -> Iterator[str]:
        for peer, count in _addresses_by_owner(self._snapshot).items():
            if peer in self._peers and count:
                yield f"{self._labels.of(peer)} gives up {amount(count)} IPs"

    def _containers(self) -> Iterator[str]:
        status, facts = self._snapshot.status, self._snapshot.facts
        for container in attached_containers(status, facts, host_states(status, facts), ContainerNames(status, facts)):
            if container.peer in self._peers:
                name = container.name or container.holders[0]
                yield f"{name} on {self._labels.of(container.peer)} ({', '.join(container.addresses)})"

    def _projects(self) -> Iterator[str]:
        for project in self._snapshot.projects.by_name.values():
            leaving, staying = self._sides(project)
            if not leaving:
                continue
            if not staying:
                yield f"{project.name} runs on no other host, and loses all its services: {abridged_set(leaving)}"
                continue
            if lost := abridged_set(name for name in leaving if name not in staying):
                yield f"{project.name} loses {lost}, which no other host runs"
            if thinned := abridged_set(name for name in leaving if name in staying):
                yield f"{project.name} loses replicas of {thinned}"

    def _sides(self, project: ComposeProject) -> tuple[list[str], list[str]]:
        """Return the services that the leaving hosts have or should have, and those with a container elsewhere."""
        leaving = [it.name for it in project.services if any(host in self._peers for host in it.hosts)]
        staying = [it.name for it in project.services if any(one.peer not in self._peers for one in it.replicas)]
        return leaving, staying

    def _data(self) -> Iterator[str]:
        storage = {
            (replica.project, replica.service, replica.peer): ""
            for service in self._snapshot.projects.services
            for replica in service.replicas
            if replica.has_volume
        }
        for claim in claims_in_force(self._snapshot.facts):
            storage[claim.id] = abridged_set(claim.storage)
        for (project, service, peer), names in sorted(storage.items()):
            if peer in self._peers:
                details = f": {names}" if names else ""
                yield f"the data of {project}/{service} stays on {self._labels.of(peer)}{details}"

    def _services(self) -> Iterator[str]:
        for service in self._snapshot.status.services:
            title = f"the {service.kind} {service.name} ({service.port_text})"
            if not service.hosts:
                yield f"{title} is no longer served on {self._labels.listed(self._peers)}"
            elif hosts := [host for host in service.hosts if host in self._peers]:
                advice = move_advice(service, (*hosts, *service.lost_hosts), self._labels.of)
                yield f"{title} is no longer served on {self._labels.listed(hosts)}; {advice}"
            if loss := self._lost_endpoints(service):
                yield f"{title} loses {loss}"

    def _lost_endpoints(self, service: ServiceStatus) -> str:
        lost, total = sum(endpoint.peer in self._peers for endpoint in service.endpoints), len(service.endpoints)
        if not lost:
            return ""
        return "all its endpoints" if lost == total else f"{lost} of its {total} endpoints"

    def _connections(self) -> Iterator[str]:
        snapshot = self._snapshot
        me = snapshot.context.me
        if me in self._peers:
            if note := sole_relay_note(snapshot.facts, snapshot.session_graph, me, has_left=False):
                yield note
            if neighbours := snapshot.session_graph.neighbours(me):
                yield f"the connections of this host to {self._labels.listed(neighbours)} close"
        for project in snapshot.projects.by_name.values():
            yield from self._cut_services(project)

    def _cut_services(self, project: ComposeProject) -> Iterator[str]:
        """Containers need not declare their dependencies, so all on a shared network count."""
        replicas = (replica for service in project.services for replica in service.replicas)
        leaving = [it for it in replicas if it.peer in self._peers and it.networks]
        if not leaving:
            return
        networks = {network for replica in leaving for network in replica.networks}
        if others := abridged_set(name for network in sorted(networks) for name in self._staying.get(network, ())):
            names = abridged_set(f"{it.project}/{it.service}" for it in leaving)
            yield f"{others} can no longer reach {names} on {abridged_set(self._labels.of(it.peer) for it in leaving)}"

    @cached_property
    def _staying(self) -> dict[str, list[str]]:
        """The services on the other hosts, by network."""
        by_network: dict[str, list[str]] = {}
        for replica in (it for service in self._snapshot.projects.services for it in service.replicas):
            for network in () if replica.peer in self._peers else replica.networks:
                name = f"{replica.project}/{replica.service} on {self._labels.of(replica.peer)}"
                by_network.setdefault(network, []).append(name)
        return by_network


def _addresses_by_owner(snapshot: Snapshot) -> dict[PeerName, int]:
    ipam = snapshot.reported.ipam
    return {owner.peer: owner.addresses for owner in (() if ipam is None else ipam.owners)}


def _absent_voters(snapshot: Snapshot, targets: Iterable[PeerName]) -> str:
    """Without a ring, a removal needs no vote."""
    context, labels = snapshot.context, PeerLabels(snapshot.context)
    voters = required_voters(context, targets) if _addresses_by_owner(snapshot) else ()
    absent = [
        f"{labels.of(peer)} (has left)" if has_left(context.facts, peer) else labels.of(peer)
        for peer in voters
        if peer != context.me and not context.network.reachable(peer)
    ]
    if not absent:
        return ""
    return f"these unreachable hosts must respond, unless you remove them too: {abridged_set(absent)}"

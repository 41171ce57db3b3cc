"""Lists what depends on some hosts, before `weave rmpeer` or `weave reset` takes them out of the network.

It is a pure view of the facts, so for a dead host it shows what that host last reported. Each section has a limit.
`core.views.paths` decides which containers share a network, and which of them can connect to each other.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from core.compose.claim_facts import claims_in_force
from core.effects import Refusal
from core.facts.membership import Membership, membership_of
from core.ipam.address_range import amount
from core.ipam.removal.quorum import required_voters
from core.ipam.removal.receipts import isolation_refusal
from core.ipam.removal.takeover import resolve_targets
from core.policy.budget import Budget, BudgetSpent
from core.services.command_text import move_advice
from core.services.status import ServiceStatus
from core.types import PeerName
from core.views.containers import attached_containers, host_states
from core.views.paths.known_containers import KnownContainer, Neighbourhood
from core.views.paths.obstacles import NOT_RUNNING
from core.views.paths.paths import Paths
from core.views.paths.reachability import Party, Reachability
from core.views.projects.replicas import ServiceReplica
from core.views.projects.types import ComposeProject, ComposeService
from core.views.snapshot import Snapshot
from core.views.sole_relay import sole_relay_note
from core.views.topology_map.container_names import ContainerNames
from core.wording.lists import abridged_set, first_items
from core.wording.peer_names import PeerLabels

LINES_MAX = 50
"""The lines of one section."""
STEPS_MAX = 1_000_000
"""The budget for finding the connections that are cut."""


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
        self._budget = Budget(STEPS_MAX)
        self._client_texts: dict[Party, str] = {}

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
            leaving = [it for it in project.services if any(host in self._peers for host in it.hosts)]
            if not leaving:
                continue
            continuing = [it.name for it in project.services if self._continues(it)]
            lost = [it for it in leaving if it.name not in continuing]
            names = abridged_set(it.name for it in lost)
            if not any(self._stays(replica) for it in project.services for replica in it.replicas) and lost == leaving:
                yield f"{project.name} runs on no other host, and loses all its services: {names}{self._idle(lost)}"
                continue
            yield from self._losses(project, lost)
            if thinned := abridged_set(it.name for it in leaving if it.name in continuing):
                yield f"{project.name} loses replicas of {thinned}"

    def _losses(self, project: ComposeProject, lost: Sequence[ComposeService]) -> Iterator[str]:
        separate = [it for it in lost if any(map(self._stays, it.replicas))]
        if unique := [it for it in lost if it not in separate]:
            names = abridged_set(it.name for it in unique)
            yield f"{project.name} loses {names}, which no other host runs{self._idle(unique)}"
        if names := abridged_set(it.name for it in separate):
            yield f"{project.name} loses {names}, which other hosts run only on other networks"

    def _continues(self, service: ComposeService) -> bool:
        """Return whether a container on another host takes the place of those that leave."""
        if service.is_completed:
            return any(host not in self._peers for host in service.hosts)
        staying = filter(self._stays, service.replicas)
        leaving = Neighbourhood(self._known(it for it in service.replicas if it.peer in self._peers))
        return any(not leaving.excludes(container) for container in self._known(staying))

    def _stays(self, replica: ServiceReplica) -> bool:
        """Return whether a container is known to run on another host."""
        return replica.peer not in self._peers and replica.is_serving and replica.state not in NOT_RUNNING

    def _idle(self, services: Iterable[ComposeService]) -> str:
        """Name the containers that a user may take for replicas."""
        others = (it for service in services for it in service.replicas if it.peer not in self._peers)
        names = abridged_set(f"{it.name} on {self._labels.of(it.peer)} is {it.state}" for it in others)
        return f" ({names})" if names else ""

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
        if lost == total:
            return "all its endpoints"
        is_served = any(it.peer not in self._peers and not it.problem for it in service.endpoints)
        return f"{lost} of its {total} endpoints" + ("" if is_served else ", and none of the others is healthy")

    def _connections(self) -> Iterator[str]:
        snapshot = self._snapshot
        me = snapshot.context.me
        if me in self._peers:
            if note := sole_relay_note(snapshot.facts, snapshot.session_graph, me, has_left=False):
                yield note
            if neighbours := snapshot.session_graph.neighbours(me):
                yield f"the connections of this host to {self._labels.listed(neighbours)} close"
        try:
            for project in snapshot.projects.by_name.values():
                yield from self._cut_services(project)
        except BudgetSpent:
            yield "further connections between containers are not examined, because there are too many"

    def _cut_services(self, project: ComposeProject) -> Iterator[str]:
        """Containers need not declare their dependencies, so all count that can connect on any port."""
        replicas = (replica for service in project.services for replica in service.replicas)
        leaving = (it for it in replicas if it.peer in self._peers and it.is_running)
        cuts: dict[tuple[str, PeerName], list[str]] = {}
        for server in self._known(leaving):
            party = self._reachability.party_of(server)
            if party and (clients := self._clients_of(party)):
                cuts.setdefault((clients, server.peer), []).append(f"{server.project}/{server.service}")
        for (clients, peer), names in cuts.items():
            yield f"{clients} can no longer reach {abridged_set(names)} on {self._labels.of(peer)}"

    def _clients_of(self, servers: Party) -> str:
        """Name the services on the other hosts that can connect to some containers. Raises: BudgetSpent."""
        if servers not in self._client_texts:
            reachability = self._reachability
            near = (it for it in reachability.neighbours(servers) if it in self._clients)
            admitted = (it for it in near if reachability.open_ports(servers, it, is_into=True))
            names = [name for party in admitted for name in self._clients[party]]
            self._budget.spend(len(names))
            self._client_texts[servers] = abridged_set(names)
        return self._client_texts[servers]

    @cached_property
    def _clients(self) -> dict[Party, list[str]]:
        """The services that keep running."""
        replicas = (it for service in self._snapshot.projects.services for it in service.replicas)
        # A client in a crash loop keeps connecting.
        running = (it for it in replicas if it.peer not in self._peers and it.is_serving)
        by_party: dict[Party, list[str]] = {}
        for client in self._known(running):
            if party := self._reachability.party_of(client):
                name = f"{client.project}/{client.service} on {self._labels.of(client.peer)}"
                by_party.setdefault(party, []).append(name)
        return by_party

    def _known(self, replicas: Iterable[ServiceReplica]) -> list[KnownContainer]:
        return [self._by_name[key] for it in replicas if (key := (it.peer, it.name)) in self._by_name]

    @cached_property
    def _by_name(self) -> dict[tuple[PeerName, str], KnownContainer]:
        return {(it.peer, it.name): it for it in self._paths.containers if it.service}

    @cached_property
    def _paths(self) -> Paths:
        return Paths(self._snapshot)

    @cached_property
    def _reachability(self) -> Reachability:
        return Reachability(self._paths, self._budget)


def _addresses_by_owner(snapshot: Snapshot) -> dict[PeerName, int]:
    ipam = snapshot.reported.ipam
    return {owner.peer: owner.addresses for owner in (() if ipam is None else ipam.owners)}


def _absent_voters(snapshot: Snapshot, targets: Iterable[PeerName]) -> str:
    """Without a ring, a removal needs no vote."""
    context, labels = snapshot.context, PeerLabels(snapshot.context)
    voters = required_voters(context, targets) if _addresses_by_owner(snapshot) else ()
    absent = []
    for peer in (it for it in voters if it != context.me and not context.network.reachable(it)):
        membership = membership_of(context, peer)
        absent.append(labels.of(peer) if membership is Membership.MEMBER else f"{labels.of(peer)} ({membership.value})")
    if not absent:
        return ""
    return f"these unreachable hosts must respond, unless you remove them too: {abridged_set(absent)}"

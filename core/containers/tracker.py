"""The agent's one view of this host's Docker containers: their descriptions, joined with their attachments.

The agent describes all of Docker's containers. Everything else in this directory is derived from this view: the facts
about containers (`inventory`), their DNS names and policy labels (`registration`), and relays (`relay_settings`).

Descriptions may be late, repeated, or missed while the agent restarts. Two rules make that harmless:

- A description never takes an attachment from a container. Docker omits an endpoint for a moment while the container
  starts or stops, so an endpoint lasts as long as its attachment.
- Descriptions are kept in memory only. After a restart, a container keeps what was derived for it until Docker has
  described or omitted it.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

from core.component import Component
from core.containers.description import READY, STARTING, STOPPED, STOPPING, UNHEALTHY, UNKNOWN, Description, Endpoint
from core.containers.flap_damping import FlapDamping
from core.containers.runs import Runs
from core.context import Context
from core.defaults import IFNAME
from core.events import (
    ContainerInspected,
    ContainerMissing,
    ContainerSignalled,
    ContainersListed,
    ContainerStarted,
    DockerLost,
)
from core.facts.derived import Index
from core.facts.keys import (
    attachment_key,
    inventory_key,
    read_attachment_key,
    read_container_key,
    read_local_container_key,
)
from core.facts.old_records import containers_with_jobs
from core.facts.types import AttachmentRecord, ContainerRecord, InventoryRecord, LocalContainerRecord
from core.health.diagnostic import ReportedProblem, alarm, warning
from core.health.problems import Problem
from core.ordered_set import OrderedSet
from core.types import PeerName
from crdt.fact import STREAM_FACTS_MAX

TIMER = "containers/"
"""The timer of a container's hold-down; its ID follows."""
STOP_TIMER, RESTART_TIMER, LIST_TIMER = f"{TIMER}stopping/", f"{TIMER}restarted/", f"{TIMER}listed"
DOCKER_TIMER = f"{TIMER}docker"
DOCKER_DOWN_MS = 30_000
"""How long Docker may be unreachable, as during its upgrade, before that is an outage."""
SURVIVED_MS = 60_000
"""How long after its stop timeout a container that still runs is ready again. `docker stop` would have killed it."""
DESCRIBED_MS = 15_000
"""How long the descriptions of listed containers are awaited. Inspecting a hung container never returns."""
CONTAINERS_MAX = STREAM_FACTS_MAX // 4
"""The limit of containers that are tracked. A bridge has only 1,024 ports, so others can always make room."""
EVICTED_SHARE = 16
"""One eviction frees up to this fraction of the limit, because it has to look at all containers."""
OWNERS_MAX = 16
"""The longest chain of `--net=container:` references that is followed."""
OwnFact = AttachmentRecord | ContainerRecord


@dataclass(slots=True)
class Container:
    """One container, as far as this agent knows it."""

    description: Description | None = None
    """None if the container is known only from the facts of an earlier run."""
    endpoints: tuple[Endpoint, ...] = ()
    """Those of the description, and earlier ones that are still attached."""
    holders: tuple[str, ...] = ()
    """The identities under which it may be attached."""
    attachments: dict[str, AttachmentRecord] = field(default_factory=dict)
    """Its attachments, by identity."""
    signals: OrderedSet[int] = field(default_factory=OrderedSet)
    """The signals that Docker has sent it since it started."""
    has_started: bool = False
    """This agent has seen it start, or join a network."""
    is_stranded: bool = False
    """It is a sidecar whose owner has left their network namespace. Docker then leaves it there without a network."""
    damping: FlapDamping = field(default_factory=FlapDamping)
    runs: Runs = field(default_factory=Runs)

    @property
    def state(self) -> str:
        """Its readiness: one of `STATES`."""
        state = self.damping.state
        return UNHEALTHY if self.is_stranded and state in (READY, STARTING) else state

    def named_network(self, endpoint: Endpoint) -> str:
        """Return the network of an endpoint if it spans hosts by name. A description may lack that for a moment."""
        record = self.attachments.get(endpoint.holder)
        return (record.network if record else "") or (endpoint.network if endpoint.is_named else "")


class Tracker(Component):
    """Follows Docker's containers. The components that derive from it come after it, and read `changed`."""

    timers = (TIMER,)

    def __init__(self, context: Context) -> None:
        self._context = context
        kinds = (AttachmentRecord, ContainerRecord)
        self._own: Index[str, OwnFact] = Index(context.facts, kinds, self._own_key, keeps_changes=True)
        published = {read_container_key(key): record for key, record in containers_with_jobs(context.facts, context.me)}
        inventory = context.facts.get(context.me, inventory_key(), InventoryRecord)
        local = context.facts.of(context.me, LocalContainerRecord)
        self._containers = {
            read_local_container_key(key): Container(runs=_runs_of(record)) for key, record in local if record.state
        }
        for ident, record in published.items():
            self._containers[ident] = Container(holders=record.holders, runs=_runs_of(record))
        self._is_docker_lost = self._is_docker_down = inventory is not None and inventory.is_docker_down
        self._by_holder: dict[str, str] = {}
        self._sidecars = _sidecars_of(published)
        """For each container that shares another's network namespace, the other's ID."""
        self._pending = OrderedSet(self._containers)
        self._awaited: OrderedSet[str] | None = None
        """The listed containers without a description; None before the first list."""
        self.is_withdrawn = False
        """This host is being reset. Its containers are hidden, but still followed, because the reset may fail."""
        self._has_evicted = False
        self.changed: tuple[str, ...] = ()
        """The IDs of the containers that the last call of `facts_changed` found changed or removed."""
        self.detached: list[str] = []
        """The identities that it found to have lost an attachment."""

    @property
    def containers(self) -> Mapping[str, Container]:
        """The containers, by ID."""
        return {} if self.is_withdrawn else self._containers

    @property
    def is_complete(self) -> bool:
        """Whether Docker has listed its containers, and described each of them."""
        return self.is_withdrawn or (self._awaited is not None and not self._awaited)

    @property
    def is_docker_down(self) -> bool:
        """Whether this host has containers, and Docker has not responded for `DOCKER_DOWN_MS`."""
        return self._is_docker_down and bool(self.containers)

    def netns_of(self, holder: str) -> str:
        """Return the network namespace of an interface on one of our Docker networks; empty if it is not known."""
        container = self._containers.get(self._by_holder.get(holder, ""))
        endpoints = () if container is None else container.endpoints
        return next((endpoint.netns for endpoint in endpoints if endpoint.holder == holder), "")

    def network_owner(self, ident: str) -> Container | None:
        """Return the container whose network namespace another one shares; None if there is none."""
        return self._containers.get(self._sidecars.get(ident, ""))

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm without Docker, and a warning from the first eviction until half of the containers go."""
        if self.is_docker_down:
            text = "Docker does not respond, although this host has containers"
            advice = "see 'systemctl status docker'; if Docker is uninstalled, run 'weave set --docker-api='"
            yield alarm(Problem.DOCKER_DOWN, text, advice)
        if self._has_evicted:
            text = (
                f"Docker has more than {CONTAINERS_MAX} containers on this host, so the agent ignores some that are "
                "stopped, and does not reserve their DNS names"
            )
            advice = "remove those that you no longer need ('docker ps -a'), and run recurring jobs with --rm"
            yield warning(Problem.CONTAINER_LIMIT, "containers", text, advice)

    def inspected(self, event: ContainerInspected) -> None:
        """Record the description of a container."""
        description, ident = event.container, event.container.id
        known = self._containers.get(ident)
        if description.state == UNKNOWN and known is not None and known.description is not None:
            return
        if self._awaited and description.state != UNKNOWN:
            self._awaited.discard(ident)
        container = self._entry(ident)
        if container is None:
            self._forget(ident)
            return
        container.description = description
        if description.network_owner:
            self._sidecars[ident] = description.network_owner
        self._update_state(ident, is_signalled=False)

    def signalled(self, event: ContainerSignalled) -> None:
        """Record a signal. It needs no new description, which a daemon that is shutting down would not give."""
        if container := self._entry(event.container):
            container.signals.add(event.signal)
            is_stop = container.description is not None and container.description.stop_signal == event.signal
            self._update_state(event.container, is_signalled=is_stop)

    def container_started(self, event: ContainerStarted) -> None:
        """Forget the signals of a container's previous run. Its state changes with its next description."""
        if container := self._entry(event.container):
            container.signals.clear()
            container.runs.started()
            container.has_started = True

    def missing(self, event: ContainerMissing) -> None:
        """Forget a container that was removed."""
        self._forget(event.container)

    def listed(self, event: ContainersListed) -> None:
        """Forget the containers that were removed while no agent was watching. Any other may have restarted."""
        if self._is_docker_lost:
            self._is_docker_lost = self._is_docker_down = False
            self._context.timer(DOCKER_TIMER, None)
        existing = frozenset(event.containers)
        for ident, container in tuple(self._containers.items()):
            container.signals.clear()
            container.runs.events_missed()
            if ident not in existing:
                self._forget(ident)
        if self._awaited is None:
            self._awaited = OrderedSet(event.containers)
            if self._awaited:
                self._context.timer(LIST_TIMER, DESCRIBED_MS)

    def docker_lost(self, event: DockerLost) -> None:
        """Begin the wait for Docker."""
        if not self._is_docker_lost:
            self._is_docker_lost = True
            self._context.timer(DOCKER_TIMER, max(0, DOCKER_DOWN_MS - event.silent_ms))

    def revisit_projects(self, projects: Collection[str]) -> None:
        """Count the containers of some Compose projects as changed."""
        for ident, container in self._containers.items():
            if container.description is not None and container.description.project in projects:
                self._pending.add(ident)

    def set_withdrawn(self, is_withdrawn: bool) -> None:
        """Hide all containers for a reset, or show them again after it was aborted."""
        self.is_withdrawn = is_withdrawn
        self._pending.add_all(self._containers)

    def timer(self, name: str) -> None:
        """End the wait for Docker or descriptions, or for a container's exit or next crash, or its hold-down."""
        ident = name.rpartition("/")[2]
        if name == DOCKER_TIMER:
            self._is_docker_down = self._is_docker_lost
        elif name == LIST_TIMER:
            self._awaited = OrderedSet()
        elif ident in self._containers and name.startswith(STOP_TIMER):
            self._containers[ident].signals.clear()
            self._update_state(ident, is_signalled=False)
        elif ident in self._containers and name.startswith(RESTART_TIMER):
            self._containers[ident].runs.settled()
            self._pending.add(ident)
        elif ident in self._containers:
            self._containers[ident].damping.hold_ended()
            self._pending.add(ident)

    def facts_changed(self) -> None:
        """Join the changed descriptions and attachments, and set `changed` and `detached`."""
        keys = self._own.take_changes()
        for key in keys:
            if ident := read_container_key(key) or self._by_holder.get(read_attachment_key(key)[0], ""):
                self._pending.add(ident)
        self.detached = [read_attachment_key(key)[0] for key in keys if key not in self._own]
        changed, self._pending = self._pending, OrderedSet()
        for ident in changed:
            if ident in self._containers:
                self._join(ident, self._containers[ident])
        self.changed = tuple(dict.fromkeys((*changed, *self._update_sidecars(changed)))) if changed else ()

    def _update_sidecars(self, changed: Collection[str]) -> list[str]:
        """Find out which sidecars are stranded; return those for which that has changed, or whose owner has."""
        affected = []
        for ident, owner in self._sidecars.items():
            sidecar = self._containers[ident]
            was_stranded, sidecar.is_stranded = sidecar.is_stranded, self._is_stranded(sidecar)
            if owner in changed or sidecar.is_stranded != was_stranded:
                affected.append(ident)
        return affected

    def _is_stranded(self, sidecar: Container) -> bool:
        """Return whether the container that created a running sidecar's namespace is known to have left it."""
        description = sidecar.description
        if description is None or not (inode := description.netns_inode):
            return False
        for _ in range(OWNERS_MAX):
            owner = self._containers.get(description.network_owner)
            if owner is None:
                # Docker records a name instead of the ID if the owner was created after its sidecar.
                return self.is_complete and not self._has_owner(inode)
            description = owner.description
            if description is None:
                return False
            if not description.network_owner:
                return description.state == STOPPED or description.netns_inode not in (0, inode)
        return False

    def _has_owner(self, inode: int) -> bool:
        """Return whether a container that is no sidecar runs in a network namespace. O(containers)."""
        described = (container.description for container in self._containers.values())
        return any(it is not None and it.netns_inode == inode and not it.network_owner for it in described)

    def _own_key(self, peer: PeerName, key: str, _record: OwnFact) -> tuple[str, ...]:
        return (key,) if peer == self._context.me else ()

    def _entry(self, ident: str) -> Container | None:
        """Return a container whose description may still be on its way; None if there is no room."""
        if ident not in self._containers and len(self._containers) >= CONTAINERS_MAX:
            self._evict()
        if ident not in self._containers and len(self._containers) < CONTAINERS_MAX:
            self._containers[ident] = Container()
        return self._containers.get(ident)

    def _evict(self) -> None:
        """Forget the oldest of the least needed containers. Each is described again when it starts or is connected."""
        ranks = {ident: _rank(item) for ident, item in self._containers.items() if not item.attachments}
        lowest = min(ranks.values(), default=0)
        for ident in [ident for ident, rank in ranks.items() if rank == lowest][: CONTAINERS_MAX // EVICTED_SHARE or 1]:
            self._forget(ident)
        self._has_evicted = True

    def _update_state(self, ident: str, *, is_signalled: bool) -> None:
        """Derive a container's readiness. With `is_signalled`, the wait for its exit begins again."""
        container = self._containers[ident]
        description = container.description
        self._pending.add(ident)
        if description is None or description.state == UNKNOWN:
            return
        state, has_stop_signal = description.state, description.stop_signal in container.signals
        if settle_ms := container.runs.report(description, container.signals):
            self._context.timer(RESTART_TIMER + ident, settle_ms)
        if state != STOPPED and description.ignores_health:
            state = READY
        elif state != STOPPED and has_stop_signal:
            if description.stop_timeout_s >= 0 and (is_signalled or container.state != STOPPING):
                self._context.timer(STOP_TIMER + ident, description.stop_timeout_s * 1000 + SURVIVED_MS)
            state = STOPPING
        hold_ms = container.damping.report(state, self._context.at.mono_ms)
        if hold_ms is not None:
            self._context.timer(TIMER + ident, hold_ms)

    def _join(self, ident: str, container: Container) -> None:
        description = container.description
        described = () if description is None else description.endpoints
        holders = (*(() if description is None else (ident,)), *(item.holder for item in described if item.holder))
        records = ((holder, self._attachment(holder)) for holder in dict.fromkeys((*holders, *container.holders)))
        attached = container.attachments = {holder: record for holder, record in records if record is not None}
        endpoints = {item.network: item for item in described}
        for item in container.endpoints:
            is_replaced = item.network in endpoints and endpoints[item.network].holder in attached
            if item.holder in attached and item.holder not in holders and not is_replaced:
                endpoints[item.network] = item
        container.endpoints = tuple(endpoints.values())
        self._watch(ident, tuple(dict.fromkeys((*holders, *attached))))

    def _attachment(self, holder: str) -> AttachmentRecord | None:
        return self._context.facts.get(self._context.me, attachment_key(holder, IFNAME), AttachmentRecord)

    def _watch(self, ident: str, holders: tuple[str, ...]) -> None:
        container = self._containers[ident]
        for holder in container.holders:
            self._by_holder.pop(holder, None)
        container.holders = holders
        self._by_holder.update(dict.fromkeys(holders, ident))

    def _forget(self, ident: str) -> None:
        if self._awaited:
            self._awaited.discard(ident)
        if ident in self._containers:
            self._watch(ident, ())
            del self._containers[ident]
            self._sidecars.pop(ident, None)
            self._has_evicted &= len(self._containers) > CONTAINERS_MAX // 2
            self._pending.add(ident)


def _runs_of(record: ContainerRecord | LocalContainerRecord) -> Runs:
    """Return what an earlier agent has published about the last run. Its description then confirms a success."""
    was_stopped = record.state == STOPPED and not record.has_crashed
    return Runs(record.has_succeeded, record.has_crashed, was_stopped=was_stopped)


def _rank(container: Container) -> int:
    """Return how much a container without attachments is needed. A stopped service reserves its DNS names."""
    description = container.description
    if description is None:
        return 1
    return bool(description.service) if description.state in (STOPPED, UNKNOWN) else 2


def _sidecars_of(published: Mapping[str, ContainerRecord]) -> dict[str, str]:
    """Return the owner of each sidecar in this host's facts, which has the same addresses."""
    owners = {cidr: ident for ident, record in published.items() for cidr in record.addresses}
    sidecars = ((ident, record) for ident, record in published.items() if record.networks and not record.holders)
    return {ident: owners.get(record.networks[0].rpartition(" ")[2], "") for ident, record in sidecars}

"""The Docker daemons of simulated hosts, the watchers that report their containers, DNS relays and discovery."""

from collections.abc import Sequence
from dataclasses import dataclass

from core.containers.description import STOPPED, Declaration, Description, ListedContainer, RelaySettings
from core.effects import ListContainers, SetRelay
from core.events import (
    ContainerInspected,
    ContainerMissing,
    ContainerSignalled,
    ContainersListed,
    ContainerStarted,
    Event,
    ListingRequested,
    ProjectsDeclared,
)
from core.ordered_set import OrderedSet
from sim.world.host import Host
from sim.world.world import World

CONNECT_US = 700_000
"""How long after its start an agent has read Docker's containers."""
LATE_US = (1_000, 50_000, 3_000_000)
"""The limits of the time that an inspection takes. A busy daemon takes seconds."""
REPEATED = 0.2
"""Probability that a container is inspected twice for one change."""


@dataclass(slots=True)
class PluginContainer:
    """A container on a network of the plugin, which outlasts its endpoints."""

    created: Description
    network: str
    """Its named network; empty for `weave`."""
    position: int
    starts: int = 0
    address: str = ""
    """That of its latest run."""
    stopped_us: int = 0
    is_kept: bool = False
    """Whether it has run, and has not been removed."""


class DockerDaemons:
    """The containers that Docker has on each host. They outlast the agent, which reads them again at every start."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._containers: dict[int, dict[str, Description]] = {}
        self._on_networks: dict[int, dict[str, Description]] = {}
        self._connected_life: dict[int, int] = {}
        self.gave_up_data: OrderedSet[int] = OrderedSet()
        """The hosts that have ever placed the project's database on another."""
        self._due_us: dict[tuple[int, str], int] = {}
        """When the last report about each container on a network arrives. Its reports keep their order."""
        self.signalled: OrderedSet[tuple[int, str]] = OrderedSet()
        """The hosts and containers that have got their stop signal."""
        self.states: dict[tuple[int, str], list[tuple[int, str]]] = {}
        """The states that each host's attached containers have had, each with the virtual time at which it began."""
        self.listed: dict[int, dict[str, ListedContainer]] = {}
        """The list at each host's discovery socket, which outlasts the agent. Only hosts with Docker have one."""
        self._listed_life: dict[int, int] = {}
        self.relays: dict[tuple[int, str], RelaySettings] = {}
        """The DNS relay of each host and endpoint. They outlast the agent too."""
        self.forgotten_names: list[tuple[Host, str, str]] = []
        """The host, endpoint and name, whenever a relay has lost a private name."""
        self.declared: dict[int, Declaration] = {}
        """What `weave compose-up` has stored on each host."""
        self.pruned_jobs: dict[int, tuple[int, str]] = {}
        """By host, the life of the agent that has seen a completed job pruned, and the job's container."""

    def of(self, host: Host) -> dict[str, Description]:
        """Return the containers of a host that are attached by their ID, if at all."""
        return self._containers.get(host.index, {})

    def on_networks(self, host: Host) -> dict[str, Description]:
        """Return the containers of a host that are on Docker networks, by ID."""
        return self._on_networks.get(host.index, {})

    def is_connected(self, host: Host) -> bool:
        """Return whether a host's running agent has read Docker's containers and the declarations."""
        return host.replica is not None and self._connected_life.get(host.index) == host.life

    def declare(self, host: Host, declaration: Declaration) -> None:
        """Store the placement of a host's only project."""
        self._begin(host)
        self.declared[host.index] = declaration
        if self.is_connected(host):
            self._world.apply(host, ProjectsDeclared((declaration,)))

    def change(self, host: Host, container: str, description: Description | None) -> None:
        """Change a container, or remove it. An agent that is not connected misses the event."""
        self._begin(host)
        states = self.states.setdefault((host.index, container), [])
        state = STOPPED if description is None else description.state
        if not states or states[-1][1] != state:
            states.append((self._world.now_us, state))
        event = _store(self._containers[host.index], container, description)
        if self._connected_life[host.index] == host.life:
            self._world.apply(host, event)

    def change_on_network(self, host: Host, container: str, description: Description | None) -> None:
        """Do the same for a container on Docker networks. Its description may be late, or be repeated."""
        self._begin(host)
        is_first = host.index not in self._on_networks
        event = _store(self._on_networks.setdefault(host.index, {}), container, description)
        if is_first:
            self._resync(host, host.life)
        else:
            self._report_late(host, container, [event] * (1 + (host.entropy.random() < REPEATED)))

    def join(self, host: Host, starting: Description) -> None:
        """Report a starting container as the plugin does: at once, and also while Docker's API is down."""
        for event in (ContainerStarted(starting.id), ContainerInspected(starting)):
            self._world.apply(host, event)

    def signal(self, host: Host, container: str) -> None:
        """Send its stop signal to a container on Docker networks."""
        self.signalled.add((host.index, container))
        self._report_late(
            host, container, [ContainerSignalled(container, self.on_networks(host)[container].stop_signal)]
        )

    def agent_started(self, host: Host) -> None:
        """Connect a new agent to Docker, if its host has ever had a container."""
        if host.index in self._containers:
            life = host.life
            self._world.later(host, 0, ListingRequested())
            self._world.schedule(CONNECT_US, lambda: self._resync(host, life))

    def push(self, host: Host, effect: ListContainers | SetRelay) -> None:
        """Change a relay, or the list of a discovery socket. An agent's first push replaces that list."""
        if isinstance(effect, SetRelay):
            self._set_relay(host, effect)
            return
        if self._listed_life.get(host.index) != host.life:
            self._listed_life[host.index], self.listed[host.index] = host.life, {}
        listed = self.listed[host.index]
        for ident in effect.removed:
            del listed[ident]
        listed.update((container.id, container) for container in effect.updated)

    def _begin(self, host: Host) -> None:
        if host.index not in self._containers:
            self._containers[host.index], self._connected_life[host.index] = {}, host.life
            self._world.apply(host, ListingRequested())

    def _set_relay(self, host: Host, effect: SetRelay) -> None:
        before = self.relays.pop((host.index, effect.holder), None)
        if effect.settings is not None:
            self.relays[host.index, effect.holder] = effect.settings
            kept = dict(effect.settings.private_names)
            names = () if before is None else before.private_names
            self.forgotten_names += ((host, effect.holder, name) for name, _ in names if name not in kept)

    def _report_late(self, host: Host, container: str, events: Sequence[Event]) -> None:
        world, life = self._world, host.life
        for event in events if self._connected_life[host.index] == life else ():
            late_us = host.entropy.randint(0, host.entropy.choice(LATE_US))
            due_us = max(world.now_us + late_us, self._due_us.get((host.index, container), 0) + 1)
            self._due_us[host.index, container] = due_us
            world.later(host, due_us - world.now_us, event)

    def _resync(self, host: Host, life: int) -> None:
        containers, on_networks = self.of(host), self.on_networks(host)
        events: list[Event] = [ContainersListed((*containers, *on_networks))]
        if host.index in self.declared:
            events.insert(0, ProjectsDeclared((self.declared[host.index],)))
        for event in (*events, *map(ContainerInspected, containers.values())):
            if host.life == life:
                self._connected_life[host.index] = life
                self._world.apply(host, event)
        for ident, description in on_networks.items() if host.life == life else ():
            self._report_late(host, ident, [ContainerInspected(description)])


def _store(containers: dict[str, Description], container: str, description: Description | None) -> Event:
    """Change or remove a container, and return what an inspection then reports."""
    if description is None:
        del containers[container]
        return ContainerMissing(container)
    containers[container] = description
    return ContainerInspected(description)

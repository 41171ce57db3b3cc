"""The Docker daemons of simulated hosts, the watchers that report their containers, and the discovery sockets."""

from __future__ import annotations

from core.containers.description import Description, ListedContainer
from core.effects import ListContainers
from core.events import ContainerInspected, ContainerMissing, ContainersListed, Event, ListingRequested
from sim.world.host import Host
from sim.world.world import World

CONNECT_US = 700_000
"""How long after its start an agent has read Docker's containers."""


class DockerDaemons:
    """The containers that Docker has on each host. They outlast the agent, which reads them again at every start."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._containers: dict[int, dict[str, Description]] = {}
        self._connected_life: dict[int, int] = {}
        self.listed: dict[int, dict[str, ListedContainer]] = {}
        """The list at each host's discovery socket, which outlasts the agent. Only hosts with Docker have one."""
        self._listed_life: dict[int, int] = {}

    def of(self, host: Host) -> dict[str, Description]:
        """Return the containers of a host, by ID."""
        return self._containers.get(host.index, {})

    def change(self, host: Host, container: str, description: Description | None) -> None:
        """Change a container, or remove it. An agent that is not connected misses the event."""
        if host.index not in self._containers:
            self._containers[host.index], self._connected_life[host.index] = {}, host.life
            self._world.apply(host, ListingRequested())
        containers = self._containers[host.index]
        if description is None:
            del containers[container]
        else:
            containers[container] = description
        if self._connected_life[host.index] == host.life:
            event = ContainerMissing(container) if description is None else ContainerInspected(description)
            self._world.apply(host, event)

    def agent_started(self, host: Host) -> None:
        """Connect a new agent to Docker, if its host has ever had a container."""
        if host.index in self._containers:
            life = host.life
            self._world.later(host, 0, ListingRequested())
            self._world.schedule(CONNECT_US, lambda: self._resync(host, life))

    def push(self, host: Host, effect: ListContainers) -> None:
        """Change the list of a discovery socket. An agent's first push replaces it."""
        if self._listed_life.get(host.index) != host.life:
            self._listed_life[host.index], self.listed[host.index] = host.life, {}
        listed = self.listed[host.index]
        for ident in effect.removed:
            del listed[ident]
        listed.update((container.id, container) for container in effect.updated)

    def _resync(self, host: Host, life: int) -> None:
        containers = self.of(host)
        events: list[Event] = [ContainersListed(tuple(containers)), *map(ContainerInspected, containers.values())]
        for event in events:
            if host.life == life:
                self._connected_life[host.index] = life
                self._world.apply(host, event)

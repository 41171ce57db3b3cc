"""Simulates Docker containers that start, fail their health checks, flap, stop and are removed."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from core.containers.description import READY, STATES, UNHEALTHY, Description
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation

PROJECTS = ("", "shop", "blog")
SERVICE = "web"
"""The Compose service of all containers that have a project."""
REMOVED, FLAPPING = 0.15, 0.2
"""Probabilities that a change removes a container, and that its check flaps."""
FLAPS, FLAP_MS = 10, (100, 8_000)
"""The number of results of a flapping check, and the time over which they are spread."""


@dataclass(frozen=True, slots=True)
class SetContainerState(HostAction):
    """Docker creates a container or changes its state. That is independent of whether it is attached."""

    container: str
    state: str = READY
    """`ready`, `starting`, `unhealthy`, `paused`, `stopping` or `stopped`."""
    project: str = ""
    """Its Compose project. A container that has one also shares a label."""
    tone = ActionCategory.USE
    phrases = ("a container changes its state", "containers change their state {} times")

    def apply(self, simulation: Simulation) -> bool:
        if self.state not in STATES:
            return False
        name, service = self.container, SERVICE if self.project else ""
        labels = (("route", name),) if self.project else ()
        description = Description(name, name, self.state, True, project=self.project, service=service, labels=labels)
        simulation.docker.change(simulation.world.hosts[self.host], name, description)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{self.container} is {self.state}"


@dataclass(frozen=True, slots=True)
class RemoveContainer(HostAction):
    """Docker removes a container."""

    container: str
    tone = ActionCategory.USE
    phrases = ("a container is removed", "{} containers are removed")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if self.container not in simulation.docker.of(host):
            return False
        simulation.docker.change(host, self.container, None)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"docker rm {self.container}"


def changes(context: GeneratorContext) -> Iterator[Action]:
    """Change a container on any host, whether or not its agent is running."""
    entropy, simulation = context.entropy, context.simulation
    host = entropy.choice(simulation.world.hosts)
    known = simulation.docker.of(host)
    name, index = context.user(host, is_attached=True), HostIndex(host.index)
    if known and entropy.random() < REMOVED:
        yield RemoveContainer(index, entropy.choice(list(known)))
    elif name:
        project = known[name].project if name in known else entropy.choice(PROJECTS)
        yield SetContainerState(index, name, entropy.choice((READY, *STATES)), project)
        for number in range(FLAPS if entropy.random() < FLAPPING else 0):
            flap = SetContainerState(index, name, READY if number % 2 else UNHEALTHY, project)
            context.later(FLAP_MS, partial(iter, (flap,)))

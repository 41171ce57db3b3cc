"""What operators do with services (`weave service`), and containers whose programs stop answering."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from core.events import ServiceBind, ServiceRemove, ServiceSet
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.expected.services import name_of
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import TOGETHER

SERVICES_MAX = 30
TO_ONE, EVERYWHERE = 0.5, 0.6
"""Shares of services that lead to one container, and that all hosts have."""
SICK_MS = (100, 20_000)
"""For how long a container's program does not answer."""


@dataclass(frozen=True, slots=True)
class Export(HostAction):
    """`weave service export`: a port of hosts leads to a container, or to all of them. Each name has its own port."""

    service: int
    """Number of the service, which is its name and its port."""
    container: str = ""
    """To whom; empty for everybody."""
    is_everywhere: bool = False
    """All hosts have the port, and not only this one."""
    tone = ActionCategory.USE
    phrases = ("a service is created", "{} services are created or updated")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], name_of(self.service)
        if host.replica is None or not simulation.expected.services.ask(host.index, self.service, self.container):
            return False
        hosts = ("all",) if self.is_everywhere else ()
        port = simulation.expected.services.port_of(self.service)
        simulation.command(
            host, name, "set-service", ServiceSet(name, "export", str(port), hosts, _targets(self.container))
        )
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"export s{self.service} to {self.container or 'all'}"


@dataclass(frozen=True, slots=True)
class BindService(HostAction):
    """`weave service bind`: a service leads elsewhere."""

    service: int
    container: str = ""
    """As in `Export`."""
    tone = ActionCategory.USE
    phrases = ("a service is rebound", "services are rebound {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], name_of(self.service)
        is_there = simulation.expected.services.is_there(host.index, self.service)
        if (
            host.replica is None
            or not is_there
            or not simulation.expected.services.ask(host.index, self.service, self.container)
        ):
            return False
        simulation.command(host, name, "set-service", ServiceBind(name, _targets(self.container)))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"bind s{self.service} to {self.container or 'all'}"


@dataclass(frozen=True, slots=True)
class RemoveService(HostAction):
    """`weave service rm`."""

    service: int
    tone = ActionCategory.USE
    phrases = ("a service is removed", "{} services are removed")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], name_of(self.service)
        if host.replica is None or not simulation.expected.services.remove(host.index, self.service):
            return False
        simulation.command(host, name, "remove-service", ServiceRemove(name))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"remove s{self.service}"


@dataclass(frozen=True, slots=True)
class Sicken(HostAction):
    """The program in a container stops answering, or answers again; the container runs."""

    container: str
    is_sick: bool = True
    phrases = ("an endpoint's health changes", "endpoint health changes {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if self.is_sick == (self.container in host.sick) or self.container not in simulation.expected.users[host.index]:
            return False
        if self.is_sick:
            host.sick[self.container] = None
        else:
            del host.sick[self.container]
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{self.container} {'is silent' if self.is_sick else 'answers'}"


def exported(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Make a service, at this host's port or everywhere, that leads to one container or to all."""
    if context.count("service") < SERVICES_MAX:
        number = context.next("service")
        container = context.user(host, is_attached=True) if context.entropy.random() < TO_ONE else ""
        yield Export(HostIndex(host.index), number, container, context.entropy.random() < EVERYWHERE)


def bound(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Let a service lead elsewhere."""
    if context.count("service"):
        container = context.user(host, is_attached=True)
        yield BindService(HostIndex(host.index), context.entropy.randint(1, context.count("service")), container)


def removed(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Remove a service."""
    if context.count("service"):
        yield RemoveService(HostIndex(host.index), context.entropy.randint(1, context.count("service")))


def silenced(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Let the program of a container fall silent, and mostly answer again."""
    name, index = context.user(host, is_attached=True), HostIndex(host.index)
    if name:
        yield Sicken(index, name)
        context.later(SICK_MS, lambda: iter((Sicken(index, name, is_sick=False),)))


def _targets(container: str) -> tuple[str, ...]:
    return (f"{container or TOGETHER}:80",)

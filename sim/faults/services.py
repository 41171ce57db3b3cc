"""Simulates users who create, change and remove load-balanced ports (`weave service`), and unresponsive backends."""

from collections.abc import Iterator
from dataclasses import dataclass

from core.events import ServiceBind, ServiceRemove, ServiceSet
from core.types import is_v4
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.expected.services import ALL_HOSTS, name_of
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import TOGETHER

SERVICES_MAX = 30
TO_ONE, EVERYWHERE = 0.5, 0.6
"""Probabilities that a service has a single container as its endpoint, and that it listens on all hosts."""
SICK_MS = (100, 20_000)
"""How long an endpoint stays unresponsive."""
FEW_HOSTS_MAX = 8
"""Half of the 16 hosts that can have return paths. The rest is for the names that reinstalled hosts leave behind."""


@dataclass(frozen=True, slots=True)
class Export(HostAction):
    """`weave service export` forwards a host port to one container, or to all. Each service has its own port."""

    service: int
    """The number of the service, which determines its name and its port."""
    container: str = ""
    """The endpoint; empty for all containers."""
    is_everywhere: bool = False
    """Whether all hosts listen on the port, instead of only this one."""
    keeps_client_address: bool | None = False
    """True for `--keep-client-address`, False for `--masquerade`, and None for neither. Unless it is False, the step
    is skipped on too many hosts, and so it is if the result of None depends on the containers' families."""
    tone = ActionCategory.USE
    phrases = ("a service is created", "{} services are created or updated")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], name_of(self.service)
        if self.keeps_client_address is not False and self.is_everywhere and not has_few_hosts(simulation):
            return False
        listener = ALL_HOSTS if self.is_everywhere else host.config.peer
        mode = self.keeps_client_address
        if mode is None and has_only_ipv4(host):
            mode = simulation.expected.services.default_mode(self.service, listener)
        if mode is None:
            return False
        if host.replica is None or not simulation.expected.services.record_request(
            host.index, self.service, self.container, listener=listener
        ):
            return False
        hosts = ("all",) if self.is_everywhere else ()
        port = simulation.expected.services.port_of(self.service)
        keeps, targets = self.keeps_client_address, _targets(self.container)
        simulation.expected.services.record_mode(self.service, keeps_client_address=mode)
        command = ServiceSet(name, "export", str(port), hosts, targets, keeps_client_address=keeps)
        simulation.command(host, name, "set-service", command)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"export s{self.service} to {self.container or 'all'}"


@dataclass(frozen=True, slots=True)
class BindService(HostAction):
    """`weave service bind` changes the endpoints of a service."""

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
            or not simulation.expected.services.record_request(host.index, self.service, self.container)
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
class SetEndpointHealth(HostAction):
    """The program in a running container stops responding, or recovers."""

    container: str
    is_sick: bool = True
    phrases = ("an endpoint's health changes", "endpoint health changes {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if self.is_sick == (self.container in host.sick) or self.container not in simulation.expected.users[host.index]:
            return False
        if self.is_sick:
            host.sick.add(self.container)
        else:
            host.sick.remove(self.container)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{self.container} {'is silent' if self.is_sick else 'answers'}"


def exported(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Create a service on this host or on all hosts, for one container or for all."""
    if context.count("service") < SERVICES_MAX:
        number = context.next("service")
        container = context.user(host, is_attached=True) if context.entropy.random() < TO_ONE else ""
        is_everywhere = context.entropy.random() < EVERYWHERE
        yield Export(HostIndex(host.index), number, container, is_everywhere)


def bound(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Change the endpoints of a service."""
    if context.count("service"):
        container = context.user(host, is_attached=True)
        yield BindService(HostIndex(host.index), context.entropy.randint(1, context.count("service")), container)


def removed(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Remove a service."""
    if context.count("service"):
        yield RemoveService(HostIndex(host.index), context.entropy.randint(1, context.count("service")))


def silenced(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Make a container's program unresponsive for a while."""
    name, index = context.user(host, is_attached=True), HostIndex(host.index)
    if name:
        yield SetEndpointHealth(index, name)
        context.later(SICK_MS, lambda: iter((SetEndpointHealth(index, name, is_sick=False),)))


def has_only_ipv4(host: Host) -> bool:
    """Return whether a host's containers on `weave` get no IPv6 addresses."""
    return all(is_v4(subnet.lo) for subnet in host.config.subnets)


def has_few_hosts(simulation: Simulation) -> bool:
    """Return whether an export on all hosts can keep the client's address on each of them."""
    return len(simulation.world.hosts) + len(simulation.former_names) <= FEW_HOSTS_MAX


def _targets(container: str) -> tuple[str, ...]:
    return (f"{container or TOGETHER}:80",)

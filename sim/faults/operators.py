"""What operators type: expose and hide, connect and forget, reset, and launches with other settings."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from core.attach.exposure import HOST_NETNS
from core.events import AttachRequested, Connect, DetachRequested, Forget, Leave
from core.kernel.plan import EXPOSED
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import DOWN_MS, REPAIR_MS, GeneratorContext
from sim.faults.machines import starting
from sim.faults.removals import remove_dead
from sim.generate import Settings, settings
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import address_of

RELAUNCHES_MS = (3_000, 60_000)
"""Between two launches with other settings where nothing else is looked at."""
ASTRAY = 0.6
"""Share of them with settings that are not those of the scenario."""
GIVEN, MASQUERADED = 0.4, 0.7
"""Shares of exposures by a given address, and with masquerade."""


@dataclass(frozen=True, slots=True)
class Expose(HostAction):
    """`weave expose`: a host gets an address in the network, or another one; and its rules."""

    address: str = ""
    """CIDR; empty for any in the default subnets."""
    masquerade: bool = True
    """What passes its edge gets its address as sender."""
    tone = ActionCategory.USE
    phrases = ("a host is exposed", "hosts are exposed {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], EXPOSED[0]
        if host.replica is None or not host.config.datapath or simulation.expected.is_busy(host.index, name):
            return False
        if name not in simulation.expected.users[host.index] and not simulation.new_user(host, name, is_attached=False):
            return False
        wanted = (self.address,) if self.address else ()
        request = simulation.new_request(host, name, "expose")
        asked = AttachRequested(request, *EXPOSED, HOST_NETNS, wanted, False, masquerade=self.masquerade)
        simulation.world.apply(host, asked)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"expose {self.address}".rstrip()


@dataclass(frozen=True, slots=True)
class Hide(HostAction):
    """`weave hide`: the addresses of a host are taken away again."""

    tone = ActionCategory.USE
    phrases = ("a host is hidden", "hosts are hidden {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], EXPOSED[0]
        if not simulation.is_idle(host, name, is_attached=False):
            return False
        addresses = tuple(item.cidr for item in host.kernel.exposed())
        request = simulation.new_request(host, name, "hide")
        simulation.expected.release_all(host.index, name)
        simulation.world.apply(host, DetachRequested(request, *EXPOSED, addresses))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "hide"


@dataclass(frozen=True, slots=True)
class ConnectTo(HostAction):
    """`weave connect`."""

    target: HostIndex
    tone = ActionCategory.USE
    phrases = ("an operator adds a peer", "operators add peers {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        return self.target != self.host and simulation.operate(host, Connect((address_of(self.target),), False))

    def caption(self, names: tuple[str, ...]) -> str:
        return f"connect {names[self.target]}"


@dataclass(frozen=True, slots=True)
class ForgetTarget(HostAction):
    """`weave forget`."""

    target: HostIndex
    """Whom not to dial any more."""
    tone = ActionCategory.USE
    phrases = ("an operator forgets a peer", "operators forget peers {} times")

    def apply(self, simulation: Simulation) -> bool:
        return simulation.operate(simulation.world.hosts[self.host], Forget((address_of(self.target),)))

    def caption(self, names: tuple[str, ...]) -> str:
        return f"forget {names[self.target]}"


@dataclass(frozen=True, slots=True)
class ResetHost(HostAction):
    """`weave reset`: hand over all addresses, stop, forget everything. `Start` makes a new host of the same name."""

    tone = ActionCategory.USE
    phrases = ("a host is reset", "hosts are reset {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        # Who calls nobody would believe to be the first of a new network.
        is_sane = simulation.is_known(host) and simulation.has_agreed(host)
        if host.replica is None or not (is_sane or "amnesia" in simulation.scenario.allow):
            return False
        # Containers live on without the network, and without names.
        simulation.expected.names.forget(host.index)
        simulation.expected.services.forget(host.index)
        for name in tuple(simulation.expected.users[host.index]):
            simulation.expected.release_all(host.index, name)
        simulation.command(host, "", "reset", Leave())
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "reset"


@dataclass(frozen=True, slots=True)
class Relaunch(HostAction):
    """`weave stop`, then `weave launch` with other settings of the range; what is empty is as the scenario says."""

    universe: str = ""
    """`--ipalloc-range`; `none` for a host that allocates nothing."""
    ring: str = ""
    """`--ipalloc-init`: `consensus`, `seed` or `observer`."""
    among: tuple[HostIndex, ...] = ()
    """Whom `seed` names, or how many `consensus` expects; empty for all hosts."""
    tone = ActionCategory.USE
    phrases = ("a host is relaunched with different options", "hosts are relaunched with different options {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        universe = simulation.scenario.shared_by(self.universe)
        seed = simulation.scenario.seed_of(self.ring, self.among)
        is_new = (universe, seed) != (host.config.universe, host.config.seed)
        if is_new and "two-rings" not in simulation.scenario.allow:
            return False
        if host.replica is None and not simulation.may_start(host):
            return False
        simulation.world.crash(host, power=False)
        host.config = replace(host.config, universe=universe, seed=seed)
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        sharers = " ".join(names[index] for index in self.among) or "all"
        given = (
            f"range {self.universe}" if self.universe else "",
            f"{self.ring} of {sharers}" if self.ring else "",
        )
        return f"launch {', '.join(filter(None, given)) or 'with the original options'}"


def relaunches(context: GeneratorContext) -> Iterator[Action]:
    """Launch a host with other settings of the range, or with those that it had at first."""
    host = context.host()
    if host is not None:
        told = settings(context.entropy, len(context.simulation.world.hosts))
        told = told if context.entropy.random() < ASTRAY else Settings()
        yield Relaunch(HostIndex(host.index), told.universe, told.ring, told.among)


def operator_commands(context: GeneratorContext) -> Iterator[Action]:
    """Let people do what they do when something has gone wrong, or right."""
    count = len(context.simulation.world.hosts)
    if count < 2:
        return
    one, other = (HostIndex(index) for index in context.entropy.sample(range(count), 2))
    draw = context.entropy.random()
    if draw < 0.3:
        yield ConnectTo(one, other)
    elif draw < 0.6:
        yield from remove_dead(context, (other,))
    else:
        yield ForgetTarget(one, other)
        context.later(REPAIR_MS[0], lambda: iter((ConnectTo(one, other),)))


def resets(context: GeneratorContext) -> Iterator[Action]:
    """Let a host be reset, and come back as a new one of the same name."""
    host = context.host()
    if host is not None:
        yield ResetHost(HostIndex(host.index))
        context.later(DOWN_MS, starting(host))


def exposed(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Expose a host by any address, or by one of a subnet of its own."""
    index, address = HostIndex(host.index), ""
    if context.entropy.random() < GIVEN:
        address = f"192.168.{host.index}.{context.entropy.randint(1, 4)}/24"
    yield Expose(index, address, context.entropy.random() < MASQUERADED)


def hidden(_context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Hide a host."""
    yield Hide(HostIndex(host.index))


def end_faults(simulation: Simulation) -> None:
    """Let everybody find everybody. Nodes of a cluster do by themselves."""
    if simulation.scenario.cluster:
        return
    for host in simulation.world.hosts:
        # What somebody told it to forget would keep it away for ever.
        for target in simulation.scenario.hosts[host.index].targets:
            simulation.operate(host, Connect((address_of(target),), False))

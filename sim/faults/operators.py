"""Simulated `weave` commands: `expose`, `hide`, `connect`, `forget`, `reset`, and launches with other IPAM options."""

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

RELAUNCHES_MS = (3_000, 60_000)
"""Interval between relaunches, in the profile that focuses on them."""
MISMATCH_PROBABILITY = 0.6
"""Probability that a relaunch uses options that differ from the scenario's."""
NETWORK_RANGES = ("10.144.0.0/12", "10.48.0.0/16")
GIVEN, MASQUERADED = 0.4, 0.7
"""Probabilities that `expose` is given an explicit address, and that it masquerades."""


@dataclass(frozen=True, slots=True)
class Expose(HostAction):
    """`weave expose` gives a host an address on the overlay, or an additional one, and installs its NAT rules."""

    address: str = ""
    """A CIDR; empty to allocate from the default subnets."""
    masquerade: bool = True
    """Whether traffic that the host routes to or from the overlay is masqueraded."""
    tone = ActionCategory.USE
    phrases = ("a host is exposed", "hosts are exposed {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], EXPOSED[0]
        if host.replica is None or not host.config.datapath or simulation.expected.is_busy(host.index, name):
            return False
        if name not in simulation.expected.users[host.index] and not simulation.new_user(host, name, is_attached=False):
            return False
        wanted = (self.address,) if self.address else ()
        request = simulation.new_request(host, name, "expose", subnet=self.address)
        request_event = AttachRequested(request, *EXPOSED, HOST_NETNS, wanted, False, masquerade=self.masquerade)
        simulation.world.apply(host, request_event)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"expose {self.address}".rstrip()


@dataclass(frozen=True, slots=True)
class Hide(HostAction):
    """`weave hide` removes the exposed addresses of a host."""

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
        if self.target == self.host or host.replica is None:
            return False
        simulation.forgotten.discard((self.host, self.target))
        address = simulation.address_for(host, simulation.world.hosts[self.target])
        return simulation.operate(host, Connect((address,), False))

    def caption(self, names: tuple[str, ...]) -> str:
        return f"connect {names[self.target]}"


@dataclass(frozen=True, slots=True)
class ForgetTarget(HostAction):
    """`weave forget`."""

    target: HostIndex
    """The host that is no longer dialled."""
    tone = ActionCategory.USE
    phrases = ("an operator forgets a peer", "operators forget peers {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        address = simulation.address_for(host, simulation.world.hosts[self.target])
        return ForgetAddress(self.host, address).apply(simulation)

    def caption(self, names: tuple[str, ...]) -> str:
        return f"forget {names[self.target]}"


@dataclass(frozen=True, slots=True)
class ForgetAddress(HostAction):
    """`weave forget` for an address, which its host may have given up."""

    address: str
    tone = ActionCategory.USE
    phrases = ("an operator forgets an address", "operators forget addresses {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, addresses = simulation.world.hosts[self.host], simulation.world.network.addresses
        if host.replica is not None and addresses.is_known(self.address):
            simulation.forgotten.add((self.host, addresses.last_host_at(self.address)))
            simulation.ever_forgotten.add((self.host, addresses.last_host_at(self.address)))
        return simulation.operate(host, Forget((self.address,)))

    def caption(self, names: tuple[str, ...]) -> str:
        return f"forget {self.address}"


@dataclass(frozen=True, slots=True)
class ReplaceTargets(HostAction):
    """`weave connect --replace`."""

    addresses: tuple[str, ...]
    tone = ActionCategory.USE
    phrases = ("an operator replaces the peers of a host", "operators replace the peers of hosts {} times")

    def apply(self, simulation: Simulation) -> bool:
        return simulation.operate(simulation.world.hosts[self.host], Connect(self.addresses, True))

    def caption(self, names: tuple[str, ...]) -> str:
        return " ".join(("connect --replace", *self.addresses))


@dataclass(frozen=True, slots=True)
class ResetHost(HostAction):
    """`weave reset` hands over all addresses, stops, and erases the state. `Start` then reuses the peer name."""

    tone = ActionCategory.USE
    phrases = ("a host is reset", "hosts are reset {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        # A host that dials no peer would assume that it is the founder of a new network.
        is_safe = simulation.is_known(host) and simulation.has_agreed(host)
        if host.replica is None or not (is_safe or "amnesia" in simulation.scenario.allow):
            return False
        # Containers keep running, without their interfaces and DNS names.
        simulation.release_users(host)
        simulation.command(host, "", "reset", Leave())
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "reset"


@dataclass(frozen=True, slots=True)
class Relaunch(HostAction):
    """`weave stop`, then `weave launch` with different IPAM options. Empty fields default to the scenario's."""

    universe: str = ""
    """`--ipalloc-range`; `none` for a host that allocates nothing."""
    ring: str = ""
    """`--ipalloc-init`: `consensus`, `seed` or `observer`."""
    among: tuple[HostIndex, ...] = ()
    """The hosts that `seed` names, or whose number `consensus` expects; empty for all hosts."""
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


@dataclass(frozen=True, slots=True)
class SetNetworkRange(HostAction):
    """`weave set --network-range`, which restarts the agent."""

    network_range: str
    tone = ActionCategory.USE
    phrases = ("a host gets another network range", "hosts get another network range {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None or not simulation.may_start(host):
            return False
        simulation.world.crash(host, power=False)
        host.config = replace(host.config, network_range=self.network_range)
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"set --network-range {self.network_range}"


def relaunches(context: GeneratorContext) -> Iterator[Action]:
    """Relaunch a host with different IPAM options, or with its original ones."""
    host = context.host()
    if host is not None:
        options = settings(context.entropy, len(context.simulation.world.hosts))
        options = options if context.entropy.random() < MISMATCH_PROBABILITY else Settings()
        yield Relaunch(HostIndex(host.index), options.universe, options.ring, options.among)


def network_ranges(context: GeneratorContext) -> Iterator[Action]:
    """Give some or all hosts another network range."""
    up, network_range = context.simulation.up(), context.entropy.choice(NETWORK_RANGES)
    for host in context.entropy.sample(up, context.entropy.randint(0, len(up))):
        yield SetNetworkRange(HostIndex(host.index), network_range)


def operator_commands(context: GeneratorContext) -> Iterator[Action]:
    """Run a random `connect`, `rmpeer` or `forget`."""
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
    """Reset a host, and later start it as a new host with the same name."""
    host = context.host()
    if host is not None:
        yield ResetHost(HostIndex(host.index))
        context.later(DOWN_MS, starting(host))


def exposed(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Expose a host with an allocated address, or with one from its own subnet."""
    index, address = HostIndex(host.index), ""
    if context.entropy.random() < GIVEN:
        address = f"192.168.{host.index}.{context.entropy.randint(1, 4)}/24"
    yield Expose(index, address, context.entropy.random() < MASQUERADED)


def hidden(_context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Hide a host."""
    yield Hide(HostIndex(host.index))


def end_faults(simulation: Simulation) -> None:
    """Undo each `weave forget` of a launch target, and all if one has separated hosts.

    Any other command would do the agents' work for them.
    """
    for index, target in tuple(simulation.forgotten):
        is_launch_target = (
            simulation.world.network.addresses.own(target) in simulation.world.hosts[index].config.targets
        )
        if is_launch_target or simulation.separations:
            ConnectTo(HostIndex(index), HostIndex(target)).apply(simulation)

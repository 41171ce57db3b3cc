"""The simulated IPAM workload: users allocate any address, claim a specific one, and release addresses."""

from collections.abc import Iterator
from dataclasses import dataclass

from core.events import Allocate, Claim, Free
from core.types import Address, address_of, address_text
from sim.action import Action, ActionCategory, HostAction, HostIndex, names_text
from sim.faults.containers import has_room, new_name
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host

BURST = 40
"""Number of addresses that a burst allocates and releases, enough for streams to drop their tombstones."""
BURST_MS = 2_000
"""How long a burst holds its addresses."""
CLAIM_USED_PROBABILITY = 0.5
"""Probability that a claim is for an address that is already in use."""


@dataclass(frozen=True, slots=True)
class AllocateAddresses(HostAction):
    """Allocate one address for each identifier."""

    idents: tuple[str, ...]
    tone = ActionCategory.USE
    phrases = ("an address is allocated", "{} addresses are allocated")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        names = [name for name in self.idents if simulation.new_user(host, name, is_attached=False)]
        for name in names:
            simulation.command(host, name, "take", Allocate(name, ""))
        return bool(names)

    def caption(self, names: tuple[str, ...]) -> str:
        return f"allocate {names_text(self.idents)}"


@dataclass(frozen=True, slots=True)
class ReclaimAddress(HostAction):
    """Claim the address that an identifier already has, as a restarted container does."""

    ident: str
    tone = ActionCategory.USE
    phrases = ("an address is claimed again", "addresses are claimed again {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.ident
        if not simulation.is_idle(host, name, is_attached=False):
            return False
        address = simulation.expected.users[host.index][name].addresses[0]
        simulation.command(host, name, "claim", Claim(name, f"{address}/12"))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"claim {self.ident}"


@dataclass(frozen=True, slots=True)
class ClaimAddress(HostAction):
    """Claim a specific address for a new identifier, even if it is in use."""

    ident: str
    address: str
    """An address in the host's allocation range."""
    tone = ActionCategory.USE
    phrases = ("a specific address is claimed", "{} specific addresses are claimed")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.ident
        universe = host.config.universe
        try:
            is_inside = universe is not None and address_of(self.address) in universe
        except ValueError:
            return False
        if not is_inside or not simulation.new_user(host, name, is_attached=False):
            return False
        simulation.command(host, name, "claim-address", Claim(name, f"{self.address}/12"), self.address)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"claim {self.address} for {self.ident}"


@dataclass(frozen=True, slots=True)
class ReleaseAddresses(HostAction):
    """Release the addresses of some identifiers."""

    idents: tuple[str, ...]
    tone = ActionCategory.USE
    phrases = ("an address is released", "{} addresses are released")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        names = [name for name in self.idents if simulation.is_idle(host, name, is_attached=False)]
        for name in names:
            simulation.expected.release_all(host.index, name)
            simulation.command(host, name, "give-back", Free(name, ""))
        return bool(names)

    def caption(self, names: tuple[str, ...]) -> str:
        return f"release {names_text(self.idents)}"


def taken(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Allocate an address for a new identifier."""
    if has_room(context, host):
        yield AllocateAddresses(HostIndex(host.index), (new_name(context),))


def concurrent_allocations(context: GeneratorContext) -> Iterator[Action]:
    """Allocate on all hosts at once, as when a cluster starts, so that several hosts propose a ring."""
    for host in context.simulation.up():
        yield from taken(context, host)


def given_back(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Release an address."""
    name = context.user(host, is_attached=False)
    if name:
        yield ReleaseAddresses(HostIndex(host.index), (name,))


def repeated_claims(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Claim an address again for its current holder."""
    name = context.user(host, is_attached=False)
    if name:
        yield ReclaimAddress(HostIndex(host.index), name)


def claimed(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Claim either an address that is in use on some host, or a random one."""
    entropy, universe = context.entropy, host.config.universe
    if universe is None or not has_room(context, host):
        return
    users = [user for users in context.simulation.expected.users for user in users.values() if user.addresses]
    if users and entropy.random() < CLAIM_USED_PROBABILITY:
        address = entropy.choice(users).addresses[0]
    else:
        part = universe.parts[entropy.randrange(len(universe.parts)) if len(universe.parts) > 1 else 0]
        address = address_text(Address(entropy.randrange(part.lo, part.hi)))
    yield ClaimAddress(HostIndex(host.index), new_name(context), address)


def bursts(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Allocate many addresses, and release them shortly afterwards."""
    index = HostIndex(host.index)
    names = tuple(new_name(context) for _ in range(BURST))
    until_ms = context.simulation.world.now_us // 1000 + BURST_MS
    context.schedule.plan(until_ms, lambda: iter((ReleaseAddresses(index, names),)))
    yield AllocateAddresses(index, names)

"""The simulated use of subnets inside the allocation range, which allocations in the whole range must avoid."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from core.events import Allocate
from core.types import Address, Subnet
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.containers import has_room
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation

RANGE_SIZE_MIN = 1024
"""In a smaller range, containers could fill a subnet, and a request in it would wait forever."""


@dataclass(frozen=True, slots=True)
class AllocateInSubnet(HostAction):
    """Allocate an address in a subnet, as Docker does for a container on an additional network."""

    ident: str
    subnet: str
    """A CIDR."""
    tone = ActionCategory.USE
    phrases = ("an address is allocated in a subnet", "{} addresses are allocated in subnets")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if not simulation.new_user(host, self.ident, is_attached=False):
            return False
        simulation.command(host, self.ident, "take", Allocate(self.ident, self.subnet))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"allocate {self.ident} in {self.subnet}"


def allocations(context: GeneratorContext) -> Iterator[Action]:
    """Allocate in the first half or the last quarter of the range, so that one quarter stays outside."""
    host = context.host()
    if host is None or host.config.universe is None or not has_room(context, host):
        return
    part = context.entropy.choice(host.config.universe.parts)
    if part.size >= RANGE_SIZE_MIN:
        subnets = (Subnet(part.lo, part.prefix + 1), Subnet(Address(part.hi - part.size // 4), part.prefix + 2))
        ident = f"nested{context.next('nested')}"
        yield AllocateInSubnet(HostIndex(host.index), ident, str(context.entropy.choice(subnets)))

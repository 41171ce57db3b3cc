"""The simulated use of subnets inside the allocation range, which allocations in the whole range must avoid."""

from collections.abc import Iterator
from dataclasses import dataclass

from core.events import Allocate
from core.replica import Replica
from core.types import Address, Subnet
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.containers import Attach, has_room
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host

RANGE_SIZE_MIN = 1024
"""In a smaller range, containers could fill a subnet, and a request in it would wait forever."""
SUBNET_BITS = 4
"""The size of the subnet in which a host needs a peer's address."""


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
    for host, name, subnet in _requests(context):
        yield AllocateInSubnet(host, name, subnet)


def attachments(context: GeneratorContext) -> Iterator[Action]:
    """Attach a container in one of the same subnets."""
    for host, name, subnet in _requests(context):
        yield Attach(host, name, f"net:{subnet}")


def allocation_from(context: GeneratorContext, host: Host, owner: Host) -> Iterator[Action]:
    """Request an address that only one other host can grant."""
    if (subnet := _subnet_of(owner)) is not None:
        yield AllocateInSubnet(HostIndex(host.index), f"nested{context.next('nested')}", str(subnet))


def _requests(context: GeneratorContext) -> Iterator[tuple[HostIndex, str, str]]:
    """Yield a host, a new name and a subnet, or nothing if the range is too small."""
    host = context.host()
    if host is None or host.config.universe is None or not has_room(context, host):
        return
    part = context.entropy.choice(host.config.universe.parts)
    if part.size >= RANGE_SIZE_MIN:
        subnets = (Subnet(part.lo, part.prefix + 1), Subnet(Address(part.hi - part.size // 4), part.prefix + 2))
        yield HostIndex(host.index), f"nested{context.next('nested')}", str(context.entropy.choice(subnets))


def _subnet_of(owner: Host) -> Subnet | None:
    """Return a small subnet in the middle of the largest range that a host owns."""
    ring = owner.replica.allocator.ring if isinstance(owner.replica, Replica) else None
    runs = [] if ring is None else [run for run in ring.view().runs if run.owner == owner.config.peer]
    if ring is None or not runs:
        return None
    run = max(runs, key=lambda run: run.hi - run.lo)
    middle = Address((run.lo + run.hi) // 2 >> SUBNET_BITS << SUBNET_BITS)
    part = next((part for part in ring.universe.parts if middle in part), None)
    if part is None or part.size <= 1 << SUBNET_BITS:
        return None
    return Subnet(middle, part.prefix + part.size.bit_length() - 1 - SUBNET_BITS)

"""What surrounds a simulated host: a VPN that carries its traffic, and Docker networks with reserved addresses."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from core.defaults import RESERVED_IDENT_PREFIX
from core.events import Claim, UnderlayChanged
from core.types import Address, address_text
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import is_managed

RESERVED_OFFSET = 9
"""The position of the reserved address in the range. It is low, so that containers compete for it."""


@dataclass(frozen=True, slots=True)
class UseTunnel(HostAction):
    """The host's routes to its peers begin or cease to use the device of a VPN."""

    is_used: bool = True
    phrases = ("a host's VPN changes", "VPNs change {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None:
            return False
        underlay = simulation.world.network.lans.underlay(self.host) or UnderlayChanged((), 0, ())
        simulation.world.apply(host, replace(underlay, mtu_max=host.config.mtu, has_tunnel=self.is_used))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "route through a VPN" if self.is_used else "route without a VPN"


@dataclass(frozen=True, slots=True)
class ReserveAddress(HostAction):
    """`docker network create --gateway` reserves an address, which other hosts may have reserved too."""

    address: str
    """An address in the host's allocation range."""
    tone = ActionCategory.USE
    phrases = ("an address is reserved", "addresses are reserved {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None or not is_managed(host, self.address):
            return False
        holder = f"{RESERVED_IDENT_PREFIX}{simulation.done.get('reserve-address', 0)}"
        simulation.command(host, holder, "claim", Claim(holder, f"{self.address}/12"), self.address)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"reserve {self.address}"


def tunnels(context: GeneratorContext) -> Iterator[Action]:
    """Start or stop a VPN on a host."""
    if (host := context.host()) is not None:
        yield UseTunnel(HostIndex(host.index), context.entropy.choice((True, True, False)))


def reservations(context: GeneratorContext) -> Iterator[Action]:
    """Reserve the same address on each host that is drawn."""
    host = context.host()
    if host is not None and host.config.universe is not None:
        address = Address(host.config.universe.parts[0].lo + RESERVED_OFFSET)
        yield ReserveAddress(HostIndex(host.index), address_text(address))

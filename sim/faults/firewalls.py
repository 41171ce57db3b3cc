"""Simulates middlebox faults: firewalls that block a transport, and NATs that lose their mappings."""

from collections.abc import Iterator
from dataclasses import dataclass

from core.kernel.objects import FASTDP, SLEEVE, STREAM
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.faults.links import LinkAction
from sim.simulation import Simulation
from sim.world.tunnels import TRANSPORTS

BLOCKED = ((FASTDP,), (FASTDP,), (SLEEVE,), (FASTDP, SLEEVE), (FASTDP, SLEEVE, STREAM))
"""What a firewall blocks: usually VXLAN, sometimes the sleeve, all UDP, or every transport."""
IDLE_MS = (3_000, 8_000, 12_000, 15_000, 60_000)
"""NAT idle timeouts, both shorter and longer than the heartbeat interval."""


@dataclass(frozen=True, slots=True)
class Block(LinkAction):
    """A firewall drops one transport from one host to another. Control connections still pass."""

    transport: str
    """`fastdp`, `sleeve` or `stream`."""
    phrases = ("a firewall blocks a transport", "firewalls block transports {} times")

    def apply(self, simulation: Simulation) -> bool:
        if not self.has_path(simulation) or self.transport not in TRANSPORTS:
            return False
        simulation.world.network.block(self.source, self.target, self.transport)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"block {self.transport} {self.direction(names)}"


@dataclass(frozen=True, slots=True)
class Unblock(LinkAction):
    """The firewall allows the transport again."""

    transport: str
    """`fastdp`, `sleeve` or `stream`."""
    tone = ActionCategory.REPAIR
    phrases = ("a transport is unblocked", "transports are unblocked {} times")

    def apply(self, simulation: Simulation) -> bool:
        simulation.world.network.unblock(self.source, self.target, self.transport)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"unblock {self.transport} {self.direction(names)}"


@dataclass(frozen=True, slots=True)
class ExpireNatMappings(HostAction):
    """The NAT in front of a host starts to expire idle mappings."""

    after_ms: int
    """The idle timeout; 0 for none."""
    phrases = ("a NAT's idle timeout changes", "NAT idle timeouts change {} times")

    def apply(self, simulation: Simulation) -> bool:
        nat = simulation.world.network.nat(self.host)
        if nat is None or self.after_ms < 0:
            return False
        nat.expiry_us = self.after_ms * 1000
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"NAT timeout {self.after_ms / 1000:g} s"


@dataclass(frozen=True, slots=True)
class RestartNat(HostAction):
    """The NAT in front of a host restarts, and loses all mappings."""

    phrases = ("a NAT restarts", "NATs restart {} times")

    def apply(self, simulation: Simulation) -> bool:
        nat = simulation.world.network.nat(self.host)
        if nat is None:
            return False
        nat.restarted_us = simulation.world.now_us
        simulation.world.tunnels.moved(self.host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "NAT restarts"


def blocked_transports(context: GeneratorContext) -> Iterator[Action]:
    """Block one transport, all UDP or all transports, in one or both directions."""
    entropy = context.entropy
    for source, target in context.pair():
        for transport in entropy.choice(BLOCKED):
            for one, other in entropy.choice((((source, target),), ((source, target), (target, source)))):
                yield Block(one, other, transport)
                context.end_later(Unblock(one, other, transport))


def nat_faults(context: GeneratorContext) -> Iterator[Action]:
    """Restart a NAT, or shorten its idle timeout."""
    network = context.simulation.world.network
    behind_nat = [host.index for host in context.simulation.world.hosts if network.nat(host.index) is not None]
    if not behind_nat:
        return
    host = HostIndex(context.entropy.choice(behind_nat))
    if context.entropy.random() < 0.3:
        yield RestartNat(host)
    else:
        yield ExpireNatMappings(host, context.entropy.choice(IDLE_MS))
        context.end_later(ExpireNatMappings(host, 0))

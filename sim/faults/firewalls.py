"""Faults of what stands between hosts: firewalls that block a transport of frames, and NATs that forget."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from core.kernel.objects import FASTDP, SLEEVE, STREAM
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.faults.links import LinkAction
from sim.simulation import Simulation
from sim.world.tunnels import TRANSPORTS

BLOCKED = ((FASTDP,), (FASTDP,), (SLEEVE,), (FASTDP, SLEEVE), (FASTDP, SLEEVE, STREAM))
"""What firewalls block: most often VXLAN; all UDP, so that only TCP passes; or all that carries frames."""
IDLE_MS = (3_000, 8_000, 12_000, 15_000, 60_000)
"""How long NATs remember: less and more than the pause between heartbeats."""


@dataclass(frozen=True, slots=True)
class Block(LinkAction):
    """A firewall swallows one transport of frames from one host to another from now on; connections pass."""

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
    """That transport passes again."""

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
class ForgetIdle(HostAction):
    """The NAT before a host forgets connections that are idle for some time, from now on."""

    after_ms: int
    """After how many milliseconds; 0 for never."""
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
    """The NAT before a host forgets all connections there are."""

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
    """Let a firewall swallow one transport, all UDP or all frames, one way or both ways."""
    entropy = context.entropy
    for source, target in context.pair():
        for transport in entropy.choice(BLOCKED):
            for one, other in entropy.choice((((source, target),), ((source, target), (target, source)))):
                yield Block(one, other, transport)
                context.end_later(Unblock(one, other, transport))


def nat_faults(context: GeneratorContext) -> Iterator[Action]:
    """Let a NAT be restarted, or forget what is idle sooner than before."""
    network = context.simulation.world.network
    hidden = [host.index for host in context.simulation.world.hosts if network.nat(host.index) is not None]
    if not hidden:
        return
    host = HostIndex(context.entropy.choice(hidden))
    if context.entropy.random() < 0.3:
        yield RestartNat(host)
    else:
        yield ForgetIdle(host, context.entropy.choice(IDLE_MS))
        context.end_later(ForgetIdle(host, 0))

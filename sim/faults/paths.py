"""Simulates an operator who changes the options that choose the paths between hosts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from core.config import Config
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host

CHANGES_MS = (20_000, 200_000)
"""Interval between two changes."""


@dataclass(frozen=True, slots=True)
class SetBackupRelay(HostAction):
    """`weave set --backup-relay`, or `--unset backup-relay`, which restarts the agent."""

    is_on: bool = True
    tone = ActionCategory.USE
    phrases = ("a host changes --backup-relay", "hosts change --backup-relay {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        return _restart_with(simulation, host, replace(host.config, is_backup_relay=self.is_on))

    def caption(self, names: tuple[str, ...]) -> str:
        return "set --backup-relay" if self.is_on else "set --unset backup-relay"


@dataclass(frozen=True, slots=True)
class SetHolePunching(HostAction):
    """`weave set --hole-punching`, or `--unset hole-punching`, which restarts the agent."""

    is_on: bool = True
    tone = ActionCategory.USE
    phrases = ("a host changes --hole-punching", "hosts change --hole-punching {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        return _restart_with(simulation, host, replace(host.config, punches_holes=self.is_on))

    def caption(self, names: tuple[str, ...]) -> str:
        return "set --hole-punching" if self.is_on else "set --unset hole-punching"


def option_changes(context: GeneratorContext) -> Iterator[Action]:
    """Toggle `--hole-punching` on a host behind a NAT, or `--backup-relay` on a server."""
    host = context.host()
    if host is None:
        return
    if context.simulation.scenario.hosts[host.index].behind_nat:
        yield SetHolePunching(HostIndex(host.index), not host.config.punches_holes)
    else:
        yield SetBackupRelay(HostIndex(host.index), not host.config.is_backup_relay)


def _restart_with(simulation: Simulation, host: Host, config: Config) -> bool:
    if host.replica is None or not simulation.may_start(host):
        return False
    simulation.world.crash(host, power=False)
    host.config = config
    simulation.world.start(host)
    return True

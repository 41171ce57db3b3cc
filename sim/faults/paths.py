"""Simulates an operator who changes the paths between hosts, or the options that choose them."""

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


@dataclass(frozen=True, slots=True)
class JoinLan(HostAction):
    """A host behind a NAT is connected to another LAN, as by a cable between two sites. Its connections stay open."""

    lan: str
    """The `lan` of another host."""
    tone = ActionCategory.REPAIR
    phrases = ("a host joins a LAN", "hosts join LANs {} times")

    def apply(self, simulation: Simulation) -> bool:
        specs = simulation.scenario.hosts
        is_at_a_site = specs[self.host].behind_nat and bool(specs[self.host].lan)
        if not is_at_a_site or not any(spec.lan == self.lan and spec.behind_nat for spec in specs if spec.lan):
            return False
        simulation.world.network.lans.join(self.host, self.lan)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"join the LAN {self.lan}"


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

"""An operator changes the password of a host."""

from __future__ import annotations

from dataclasses import dataclass

from core.mesh.passwords import with_passwords
from sim.action import ActionCategory, HostAction
from sim.simulation import Simulation


@dataclass(frozen=True, slots=True)
class SetPassword(HostAction):
    """`weave set-password`: an agent with other passwords takes the place of the one that runs."""

    password: str
    """Any word, or `none`. In a scenario with a password all hosts begin with `first`."""
    old_password: str = ""
    """One that is accepted, too; empty if there is no second one."""
    tone = ActionCategory.USE
    phrases = ("a host's password changes", "passwords change {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None or self.password in ("", self.old_password):
            return False
        simulation.world.crash(host, power=False)
        words = filter(None, (self.password, self.old_password))
        host.given_keys = tuple(None if word == "none" else word.encode(errors="replace") for word in words)
        host.config = with_passwords(host.config, host.keys)
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"password {' or '.join(filter(None, (self.password, self.old_password)))}"

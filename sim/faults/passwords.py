"""The simulated operator action that changes the network password on a host."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from core.mesh.connections.passwords import with_passwords
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation


@dataclass(frozen=True, slots=True)
class SetPassword(HostAction):
    """`weave set-password` replaces the running agent with one that has different passwords."""

    password: str
    """Any word, or `none`. In a scenario with a password, all hosts start with `first`."""
    old_password: str = ""
    """A second password that is also accepted; empty if there is none."""
    tone = ActionCategory.USE
    phrases = ("a host's password changes", "passwords change {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None or self.password in ("", self.old_password):
            return False
        simulation.world.crash(host, power=False)
        passwords = filter(None, (self.password, self.old_password))
        host.given_keys = tuple(
            None if password == "none" else password.encode(errors="replace") for password in passwords
        )
        spec = simulation.scenario.hosts[self.host]
        trusted = simulation.scenario.trusted_subnets(spec, accepts_plaintext=None in host.keys)
        host.config = replace(with_passwords(host.config, host.keys), trusted=trusted)
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"password {' or '.join(filter(None, (self.password, self.old_password)))}"


def rotation(context: GeneratorContext) -> Iterator[Action]:
    """Take the next step of a password change: each host gets both passwords, and then each drops the old one."""
    hosts = context.simulation.world.hosts
    if behind := [host for host in hosts if not host.given_keys]:
        yield SetPassword(HostIndex(context.entropy.choice(behind).index), "second", "first")
    elif behind := [host for host in hosts if len(host.given_keys) > 1]:
        yield SetPassword(HostIndex(context.entropy.choice(behind).index), "second")

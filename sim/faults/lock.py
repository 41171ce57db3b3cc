"""Simulates the network lock: `weave lock`, `unlock`, `invite` and `revoke`, and hosts that try to join.

The scenario's `core` hosts always remain members. The others join with valid and invalid tokens, are revoked, and
return with their old disks, new keys or new names.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from core import events
from core.effects import Answer, Ok
from core.facts.types import HostKeyRecord
from core.membership.lock.saved_state import SavedAccessList
from core.protocol.credentials import Credentials
from core.replica import Replica
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.expected.lock import IssuedInvitation
from sim.faults.ageing import ReplaceMachine
from sim.faults.generator import GeneratorContext
from sim.faults.links import Heal, Split
from sim.faults.machines import CutPower, Start
from sim.simulation import Simulation
from sim.world.names import key_of

COMMANDS_MS = (1_000, 20_000)
JOINS_MS = (2_000, 30_000)
PARTITIONS_MS = (30_000, 200_000)
LIFETIMES_MS = (5_000, 60_000, 3_600_000, 3_600_000)
OUTAGE_MS = (20_000, 120_000)
RECENT = 3
"""Joins and cancellations choose among this many of the latest invitations, so that they compete for them."""


@dataclass(frozen=True, slots=True)
class Lock(HostAction):
    """`weave lock`. This is skipped until the host knows the keys of all hosts that must converge.

    It is also skipped if one of them was removed, because that host would stay out.
    """

    tone = ActionCategory.USE
    phrases = ("the network is locked", "the network is locked {} times")

    def apply(self, simulation: Simulation) -> bool:
        hosts = simulation.world.hosts
        replica = hosts[self.host].replica
        if replica is None or any(
            hosts[it].config.peer in simulation.called_dead for it in simulation.scenario.members()
        ):
            return False
        keys = {record.key: None for _, _, record in replica.facts.all(HostKeyRecord)}
        if any(hosts[index].config.credentials.host_key not in keys for index in simulation.scenario.members()):
            return False
        if isinstance(replica, Replica) and not replica.admission.access_list().is_locked:
            simulation.lock.admitted.update(keys)
        return simulation.operate(hosts[self.host], events.LockNetwork())


@dataclass(frozen=True, slots=True)
class Unlock(HostAction):
    """`weave unlock`."""

    tone = ActionCategory.USE
    phrases = ("the network is unlocked", "the network is unlocked {} times")

    def apply(self, simulation: Simulation) -> bool:
        return simulation.operate(simulation.world.hosts[self.host], events.UnlockNetwork())


@dataclass(frozen=True, slots=True)
class Invite(HostAction):
    """`weave invite`."""

    invitation: int
    """A positive number that names the invitation in other actions."""
    reusable: bool = False
    lifetime_ms: int = 3_600_000
    tone = ActionCategory.USE
    phrases = ("an invitation is issued", "{} invitations are issued")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], _invitation_id(self.invitation)
        if host.replica is None or self.invitation <= 0 or name in simulation.lock.invitations:
            return False
        issued = IssuedInvitation(self.host, host.config.credentials.host_key, self.reusable)
        simulation.lock.invitations[name] = issued

        def start_lifetime() -> None:
            issued.expires_ms = host.clock.at(simulation.world.now_us).wall_ms + self.lifetime_ms

        def answered(answer: Answer | None) -> None:
            issued.is_refused = answer is None or not isinstance(answer.reply, Ok)

        # A paused agent issues the invitation when it resumes, and only then does the operator get the token.
        if host.is_paused:
            host.backlog.append(start_lifetime)
        else:
            start_lifetime()
        request = simulation.new_request(host, "", "operate")
        simulation.on_reply[host.index, request] = answered
        command = events.CreateInvitation(name, self.reusable, self.lifetime_ms)
        simulation.world.apply(host, events.CommandReceived(request, command))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"issue {'reusable ' if self.reusable else ''}invitation {self.invitation}"


@dataclass(frozen=True, slots=True)
class CancelInvitation(HostAction):
    """`weave invite --cancel`."""

    invitation: int
    tone = ActionCategory.USE
    phrases = ("an invitation is cancelled", "{} invitations are cancelled")

    def apply(self, simulation: Simulation) -> bool:
        command = events.CancelInvitation(_invitation_id(self.invitation))
        return simulation.operate(simulation.world.hosts[self.host], command)


@dataclass(frozen=True, slots=True)
class Revoke(HostAction):
    """`weave revoke --force`. This is skipped for a host that must converge."""

    peer: HostIndex
    keep_invitation: bool = False
    tone = ActionCategory.USE
    phrases = ("a host is revoked", "hosts are revoked {} times")

    def apply(self, simulation: Simulation) -> bool:
        hosts = simulation.world.hosts
        command = events.RevokeHost(hosts[self.peer].config.peer, self.keep_invitation, force=True)
        return self.peer not in simulation.scenario.members() and simulation.operate(hosts[self.host], command)

    def caption(self, names: tuple[str, ...]) -> str:
        return f"revoke {names[self.peer]}"


@dataclass(frozen=True, slots=True)
class Join(HostAction):
    """`weave stop`, then `weave launch --join` with a token. The host keeps its disk.

    If `weave invite` has failed, it has printed no token. Only a host that need not converge then tries a forged one.
    """

    target: HostIndex
    """The host whose address is in the token."""
    invitation: int = 0
    """0 for a token with only the password."""
    tone = ActionCategory.USE
    phrases = ("a host tries to join", "hosts try to join {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], _invitation_id(self.invitation) if self.invitation else ""
        issued = simulation.lock.invitations.get(name)
        if not simulation.scenario.host_keys or (name and issued is None) or host.disk.is_read_only:
            return False
        if issued is not None and issued.is_refused and self.host in simulation.scenario.members():
            return False
        simulation.world.crash(host, power=False)
        host.config = replace(
            host.config,
            targets=(simulation.world.network.addresses.own(self.target),),
            credentials=replace(host.config.credentials, invitation=name),
            issuer="" if issued is None else issued.issuer_key,
        )
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        token = f"invitation {self.invitation}" if self.invitation else "the password"
        return f"join {names[self.target]} with {token}"


@dataclass(frozen=True, slots=True)
class DeleteHostKey(HostAction):
    """The agent is stopped, and its key, invitation and access list are deleted. The next agent generates a new key.

    This is skipped for a host that must converge.
    """

    number: int
    """A positive number that determines the new key."""
    phrases = ("a host key is deleted", "{} host keys are deleted")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if not simulation.scenario.host_keys or self.number <= 0 or self.host in simulation.scenario.members():
            return False
        simulation.world.crash(host, power=False)
        credentials = Credentials(key_of(self.host, self.number))
        host.config = replace(host.config, credentials=credentials, issuer="", access_list=SavedAccessList())
        simulation.lock.entries.pop(host.index, None)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "delete the host key"


def commands(context: GeneratorContext) -> Iterator[Action]:
    """Run a random command on a random host."""
    host, entropy = context.host(), context.entropy
    if host is None:
        return
    index, draw = HostIndex(host.index), entropy.random()
    if draw < 0.2:
        yield Lock(index)
    elif draw < 0.25:
        yield Unlock(index)
    elif draw < 0.7:
        yield Invite(index, context.next("invitation"), entropy.random() < 0.4, entropy.choice(LIFETIMES_MS))
    elif draw < 0.8:
        yield CancelInvitation(index, _recent_invitation(context))
    else:
        yield Revoke(index, _outsider(context), entropy.random() < 0.3)


def toggles(context: GeneratorContext) -> Iterator[Action]:
    """Lock or unlock a network whose hosts all remain members."""
    if host := context.host():
        yield context.entropy.choice((Lock, Lock, Unlock))(HostIndex(host.index))


def joins(context: GeneratorContext) -> Iterator[Action]:
    """Let a host try to join, sometimes with a new key, a new name or both, and sometimes at the wrong address."""
    entropy, simulation, index = context.entropy, context.simulation, _outsider(context)
    if entropy.random() < 0.5:
        yield DeleteHostKey(index, context.next("key"))
    if entropy.random() < 0.4:
        yield ReplaceMachine(index, context.next("machine"))
    number = _recent_invitation(context) if entropy.random() < 0.8 else 0
    issued = simulation.lock.invitations.get(_invitation_id(number))
    others = [HostIndex(host.index) for host in simulation.world.hosts if host.index != index]
    is_right = issued is not None and issued.issuer != index and entropy.random() < 0.8
    yield Join(index, issued.issuer if issued and is_right else entropy.choice(others), number)


def partitions(context: GeneratorContext) -> Iterator[Action]:
    """Keep some hosts from hearing of commands for a while, by a partition or by an outage."""
    hosts = [HostIndex(host.index) for host in context.simulation.world.hosts]
    apart = context.entropy.sample(hosts, context.entropy.randint(1, len(hosts) // 2))
    if context.entropy.random() < 0.5:
        yield Split(tuple(sorted(apart)))
        context.later(OUTAGE_MS, lambda: iter((Heal(),)))
    else:
        yield CutPower(apart[0])
        context.later(OUTAGE_MS, lambda: iter((Start(apart[0]),)))


def _invitation_id(number: int) -> str:
    return f"invitation-{number:08}"


def _recent_invitation(context: GeneratorContext) -> int:
    return max(0, context.count("invitation") - context.entropy.randrange(RECENT))


def _outsider(context: GeneratorContext) -> HostIndex:
    scenario = context.simulation.scenario
    return HostIndex(context.entropy.randrange(len(scenario.core), len(scenario.hosts)))

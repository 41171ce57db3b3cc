"""Simulates the removal of dead peers (`weave rmpeer`), with faults that are timed to hit its critical windows.

There are two such windows, and uniformly random faults would almost never hit either:

- A grant of address space from one host to another is in flight for tens of milliseconds. This module powers off the
  granting host within that time, and then removes it.
- A removal in a healthy cluster takes about 100 ms. While only some hosts have responded to the removing host, this
  module partitions the network, crashes a running host, or restarts the hosts that are being removed.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from core.events import RemovePeers as RemoveCommand
from core.facts.keys import peer_key, takeover_key
from core.facts.types import NOBODY, PeerRecord, TakeoverRecord
from core.ipam.ring.ring import rank_of
from core.replica import Replica
from core.types import Address
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import DOWN_MS, Choice, GeneratorContext
from sim.faults.links import Heal, Split
from sim.faults.machines import CutPower, Kill, Start, starting
from sim.simulation import Simulation
from sim.world.host import Host

REMOVALS_MS = (15_000, 70_000)
"""Interval between removals, in the profile that focuses on them."""
REMOVAL_MS = (30_000, 65_000)
"""Delay from a failure to the removal. Removal is refused until the host's links have been silent for 30 seconds."""
RETURN_MS = (50_000, 130_000)
"""Downtime of a failed host."""
FORCED = 0.15
AGAIN = (0.4, 0.2)
"""Probabilities that a second and a third operator remove the same hosts."""
CHECKS_STATUS_FIRST = 0.85
"""Probability that an operator checks the status first, and removes exactly the dead and unreachable hosts."""
DONOR_PROBABILITY = 0.4
"""Probability that a removal waits for a host that has just made a donation."""
DONOR_POLLS = 100
"""Number of polls for a donor before a random host is chosen."""
LOOK_MS = (20, 60)
INTERRUPTED = 0.5
"""Probability that a fault is injected during a removal."""
SOON_MS = (5, 400)
"""Delay from the start of a removal to that fault."""
HEAL_MS = (5_000, 90_000)
RESTART_PROBABILITY = 0.6
"""Probability that the dead hosts restart on the far side of a partition."""
APART = 0.6
"""Probability that the recipient of the dead host's last donation is partitioned."""

Interruption = Callable[[GeneratorContext, Host, list[Host], list[Host]], Iterator[Action]]
"""Generates a fault, given the remover, the other running hosts, and the dead hosts."""


@dataclass(frozen=True, slots=True)
class RemovePeers(HostAction):
    """`weave rmpeer`: an operator declares these hosts dead."""

    peers: tuple[HostIndex, ...]
    force: bool
    """Whether to proceed without the hosts that do not respond."""
    tone = ActionCategory.USE
    phrases = ("an operator removes a peer", "an operator removes peers {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        victims = [simulation.world.hosts[index] for index in dict.fromkeys(self.peers)]
        if host.replica is None or not victims or host in victims:
            return False
        if "false-death" not in simulation.scenario.allow and not all(victim.is_powered_off for victim in victims):
            return False
        for victim in victims:
            if victim.is_powered_off:
                # The operator asserts that none of the host's addresses is in use any more.
                for name in tuple(simulation.expected.users[victim.index]):
                    simulation.expected.release_all(victim.index, name)
        simulation.called_dead.add_all(victim.config.peer for victim in victims)
        names = tuple(_name_on(host, victim) for victim in victims)
        simulation.command(host, "", "remove", RemoveCommand(names, self.force))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"rmpeer {'--force ' if self.force else ''}{' '.join(names[index] for index in self.peers)}"


def removals(context: GeneratorContext) -> Iterator[Action]:
    """Kill and remove one or more hosts, leaving at least two running."""
    yield from _remove_donor(context, DONOR_POLLS if context.entropy.random() < DONOR_PROBABILITY else 0)


def _remove_donor(context: GeneratorContext, polls: int) -> Iterator[Action]:
    """Kill and remove a host that has just made a donation, or random hosts after `polls` attempts."""
    up = context.simulation.up()
    if len(up) <= 2:
        return
    donation = find_donor(context) if polls else None
    if donation is not None:
        donor, recipient = donation
        yield from _isolate(context, recipient)
        yield from remove_dead(context, (HostIndex(donor.index),))
    elif polls:
        context.later(LOOK_MS, lambda: _remove_donor(context, polls - 1))
    else:
        count = min(context.entropy.choice((1, 1, 2, 3)), len(up) - 2)
        yield from remove_dead(context, tuple(HostIndex(host.index) for host in context.entropy.sample(up, count)))


def remove_dead(context: GeneratorContext, dead: tuple[HostIndex, ...]) -> Iterator[Action]:
    """Power off some machines, remove them from other hosts, and later restart them."""
    entropy = context.entropy
    for index in dead:
        if context.simulation.world.hosts[index].replica is not None:
            yield CutPower(index)
    context.later(REMOVAL_MS, _removing(context, dead, force=entropy.random() < FORCED))
    for chance in AGAIN:
        if entropy.random() < chance:
            context.later(REMOVAL_MS, _removing(context, dead, force=False))
    for index in dead:
        context.later(RETURN_MS, starting(context.simulation.world.hosts[index]))


def _removing(context: GeneratorContext, dead: tuple[HostIndex, ...], *, force: bool) -> Choice:
    """Return a choice in which a host that is running at that time removes the dead hosts."""

    def remove() -> Iterator[Action]:
        host = context.host()
        if host is None:
            return
        named = dead
        if context.entropy.random() < CHECKS_STATUS_FIRST:
            others = context.simulation.world.hosts
            named = tuple(HostIndex(other.index) for other in others if other.is_powered_off and _has_lost(host, other))
        if named:
            yield RemovePeers(HostIndex(host.index), named, force)
            if context.entropy.random() < INTERRUPTED:
                context.later(SOON_MS, lambda: interrupt(context))

    return remove


def _has_lost(host: Host, other: Host) -> bool:
    return isinstance(host.replica, Replica) and not host.replica.mesh.reachable(other.config.peer)


def find_donor(context: GeneratorContext) -> tuple[Host, Host] | None:
    """Return the donor and the recipient of a donation that the recipient has not acknowledged yet."""
    by_name: dict[str, Host] = {host.config.peer: host for host in context.simulation.up()}
    for host in by_name.values():
        ring = host.replica.allocator.ring if isinstance(host.replica, Replica) else None
        if ring is None:
            continue
        view = ring.view()
        for writer, claim in view.claims:
            if writer != host.config.peer or claim.owner in (writer, NOBODY) or claim.owner not in by_name:
                continue
            if any(run.rank == rank_of(claim) for run in view.between(Address(claim.lo), Address(claim.hi))):
                return host, by_name[claim.owner]
    return None


def _isolate(context: GeneratorContext, witness: Host) -> Iterator[Action]:
    """Usually partition the only host that may know of a donation."""
    if context.entropy.random() < APART:
        yield Split((HostIndex(witness.index),))
        context.later(HEAL_MS, lambda: iter((Heal(),)))


def interrupt(context: GeneratorContext) -> Iterator[Action]:
    """Inject a fault into a removal, if one is in progress."""
    removers = {host.index: targets for host in context.simulation.up() if (targets := _targets(host))}
    if not removers:
        return
    remover = context.entropy.choice(list(removers))
    names = dict.fromkeys(removers[remover])
    dead = [host for host in context.simulation.world.hosts if host.config.peer in names]
    others = [host for host in context.simulation.up() if host.index != remover]
    if others:
        kinds: tuple[Interruption, ...] = (_split, _split, _stop, _stop, _compete)
        yield from context.entropy.choice(kinds)(context, context.simulation.world.hosts[remover], others, dead)


def _split(context: GeneratorContext, _remover: Host, others: list[Host], dead: list[Host]) -> Iterator[Action]:
    """Partition some of the voters, and sometimes restart the dead hosts on their side."""
    apart = context.entropy.sample(others, context.entropy.randint(1, len(others)))
    yield Split(tuple(sorted(HostIndex(host.index) for host in (*apart, *dead))))
    context.later(HEAL_MS, lambda: iter((Heal(),)))
    if context.entropy.random() < RESTART_PROBABILITY:
        for host in dead:
            yield Start(HostIndex(host.index))


def _stop(context: GeneratorContext, remover: Host, others: list[Host], _dead: list[Host]) -> Iterator[Action]:
    """Crash the remover or a voter."""
    host = context.entropy.choice((remover, context.entropy.choice(others)))
    kind = context.entropy.choice((Kill, CutPower))
    yield kind(HostIndex(host.index))
    context.later(DOWN_MS, starting(host))


def _compete(context: GeneratorContext, _remover: Host, others: list[Host], dead: list[Host]) -> Iterator[Action]:
    """Have a second operator remove the same hosts."""
    host = context.entropy.choice(others)
    yield RemovePeers(HostIndex(host.index), tuple(HostIndex(peer.index) for peer in dead), False)


def _targets(host: Host) -> tuple[str, ...]:
    """Return the peers that a host is removing."""
    if not isinstance(host.replica, Replica):
        return ()
    record = host.replica.facts.get(host.config.peer, takeover_key(), TakeoverRecord)
    return () if record is None else record.targets


def _name_on(host: Host, other: Host) -> str:
    """Return the name that an operator on `host` uses for `other`: its nickname, if that is known there."""
    assert host.replica is not None, "the agent is running"
    is_known = host.replica.facts.get(other.config.peer, peer_key(), PeerRecord) is not None
    return other.name if is_known else other.config.peer

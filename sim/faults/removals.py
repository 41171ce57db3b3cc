"""The removal of dead peers (`weave rmpeer`), and what goes wrong around it, at the moments at which it matters most.

A gift of space is on its way for some tens of milliseconds, and a removal takes a tenth of a second where all are well.
Left to chance, hardly anything would ever happen meanwhile. So hosts die just when they have given space away, and
paths are cut, agents stopped and the dead started again when some have answered a remover and others have not.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from core.events import RemovePeers as RemoveCommand
from core.facts.keys import peer_key, takeover_key
from core.facts.types import NOBODY, PeerRecord, TakeoverRecord
from core.ipam.ring import rank_of
from core.replica import Replica
from core.types import Address
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import DOWN_MS, Choice, GeneratorContext
from sim.faults.links import Heal, Split
from sim.faults.machines import CutPower, Kill, Start, starting
from sim.simulation import Simulation
from sim.world.host import Host

REMOVALS_MS = (15_000, 70_000)
"""Between two removals when nothing else is looked at."""
REMOVAL_MS = (30_000, 65_000)
"""How long after a death it is removed: until its links have been silent for half a minute that is refused."""
RETURN_MS = (50_000, 130_000)
"""How long the dead stay dead."""
FORCED = 0.15
AGAIN = (0.4, 0.2)
"""Chances that a second and a third operator remove the same dead."""
LOOKS_FIRST = 0.85
"""Chance that an operator asks for the status first, and removes all that are dead and out of reach."""
GIVERS = 0.4
"""Share of removals that wait for a host which has just given something away."""
GIVERS_AWAITED = 100
"""Looks, before any host is taken."""
LOOK_MS = (20, 60)
INTERRUPTED = 0.5
"""Share of removals in the middle of which something happens."""
SOON_MS = (5, 400)
"""After the beginning of a removal."""
HEAL_MS = (5_000, 90_000)
AWAKE = 0.6
"""Chance that the dead wake up on the far side of a split."""
APART = 0.6
"""Chance that who got the last gift of the dead is cut off with it."""

Interruption = Callable[[GeneratorContext, Host, list[Host], list[Host]], Iterator[Action]]
"""Decides what happens, given the remover, all others that are up, and the dead."""


@dataclass(frozen=True, slots=True)
class RemovePeers(HostAction):
    """`weave rmpeer`: the operator says that these hosts are dead."""

    peers: tuple[HostIndex, ...]
    force: bool
    """Go on without those that do not answer."""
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
                # The operator's word: nothing that was there is used any more.
                for name in tuple(simulation.expected.users[victim.index]):
                    simulation.expected.release_all(victim.index, name)
        simulation.called_dead.update(dict.fromkeys(victim.config.peer for victim in victims))
        names = tuple(_typed(host, victim) for victim in victims)
        simulation.command(host, "", "remove", RemoveCommand(names, self.force))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"rmpeer {'--force ' if self.force else ''}{' '.join(names[index] for index in self.peers)}"


def removals(context: GeneratorContext) -> Iterator[Action]:
    """Bury one host or several at once, while two are left."""
    yield from _remove_giver(context, GIVERS_AWAITED if context.entropy.random() < GIVERS else 0)


def _remove_giver(context: GeneratorContext, looks: int) -> Iterator[Action]:
    """Bury whoever has just given space away and is remembered by few; after so many looks, anybody."""
    up = context.simulation.up()
    if len(up) <= 2:
        return
    found = find_donor(context) if looks else None
    if found is not None:
        giver, witness = found
        yield from _part(context, witness)
        yield from remove_dead(context, (HostIndex(giver.index),))
    elif looks:
        context.later(LOOK_MS, lambda: _remove_giver(context, looks - 1))
    else:
        count = min(context.entropy.choice((1, 1, 2, 3)), len(up) - 2)
        yield from remove_dead(context, tuple(HostIndex(host.index) for host in context.entropy.sample(up, count)))


def remove_dead(context: GeneratorContext, dead: tuple[HostIndex, ...]) -> Iterator[Action]:
    """Let machines die, have them removed by others, and find that they live again."""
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
    """Return the decision of somebody who is up then to remove the dead."""

    def remove() -> Iterator[Action]:
        host = context.host()
        if host is None:
            return
        named = dead
        if context.entropy.random() < LOOKS_FIRST:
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
    """Return a host that has just given space to another, which has not said so yet, and that other."""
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


def _part(context: GeneratorContext, witness: Host) -> Iterator[Action]:
    """Cut off who alone may know something, mostly."""
    if context.entropy.random() < APART:
        yield Split((HostIndex(witness.index),))
        context.later(HEAL_MS, lambda: iter((Heal(),)))


def interrupt(context: GeneratorContext) -> Iterator[Action]:
    """Let something happen in the middle of a removal, if one is under way."""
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
    """Cut off some of those who are asked, and sometimes let the dead live among them."""
    apart = context.entropy.sample(others, context.entropy.randint(1, len(others)))
    yield Split(tuple(sorted(HostIndex(host.index) for host in (*apart, *dead))))
    context.later(HEAL_MS, lambda: iter((Heal(),)))
    if context.entropy.random() < AWAKE:
        for host in dead:
            yield Start(HostIndex(host.index))


def _stop(context: GeneratorContext, remover: Host, others: list[Host], _dead: list[Host]) -> Iterator[Action]:
    """Stop the remover or somebody who is asked."""
    host = context.entropy.choice((remover, context.entropy.choice(others)))
    kind = context.entropy.choice((Kill, CutPower))
    yield kind(HostIndex(host.index))
    context.later(DOWN_MS, starting(host))


def _compete(context: GeneratorContext, _remover: Host, others: list[Host], dead: list[Host]) -> Iterator[Action]:
    """Let a second operator remove the same dead."""
    host = context.entropy.choice(others)
    yield RemovePeers(HostIndex(host.index), tuple(HostIndex(one.index) for one in dead), False)


def _targets(host: Host) -> tuple[str, ...]:
    """Return whom a host is removing."""
    if not isinstance(host.replica, Replica):
        return ()
    record = host.replica.facts.get(host.config.peer, takeover_key(), TakeoverRecord)
    return () if record is None else record.targets


def _typed(host: Host, other: Host) -> str:
    """Return what somebody on a host calls another one: its nickname, if that is known there."""
    assert host.replica is not None, "the agent is running"
    is_known = host.replica.facts.get(other.config.peer, peer_key(), PeerRecord) is not None
    return other.name if is_known else other.config.peer

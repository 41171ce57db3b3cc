"""Checks I6: what a host's name server answers is what reachable hosts say, no more and no less.

At every look: it answers all that reachable hosts say, its own containers first. It may also answer for hosts that were
reachable a moment ago, that have just connected, or that frames have not reached yet.

Once faults have ended: every promised name is answered on every host that reaches its container; names that were
removed, or that nobody says any more, are answered nowhere.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from core.dns.answer_types import NameAnswers
from core.dns.reachability_hold import HOLD_DOWN_MS
from core.dns.records import EXPORTED, IMPORTED
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord, LinkRecord, NameRecord, PortRecord, TextRecord
from core.replica import Replica
from core.types import Address, PeerName, address_text
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import name_of

Said = tuple[str, str]
"""A name in lower case, and one thing that it answers."""
SLACK_MS = 1_000
"""By how much a hold-down may be late on its host's own clock, whose speed may change while it lasts."""


@dataclass(slots=True)
class SeenPeers:
    """Whom a host has seen in one life."""

    links: dict[PeerName, None]
    """Peers whose links have changed since we last looked."""
    frames: Collection[PeerName] = ()
    """Whom frames reach."""
    letters: frozenset[PeerName] = frozenset()
    """Whom letters reach."""
    lately_ms: dict[PeerName, int] = field(default_factory=dict)
    """When there was last a reason to answer for a peer out of reach, on the host's monotonic clock."""


class NameChecks:
    """Looks at names."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._sights: dict[int, SeenPeers] = {}

    def stepped(self, host: Host) -> None:
        """Remember when a host had reason to answer for whom; cheap when nothing has changed."""
        replica = host.replica
        if not isinstance(replica, Replica):
            return
        sight = self._sights.get(host.index)
        if sight is None:
            sight = self._sights[host.index] = SeenPeers(replica.facts.watch(LinkRecord))
        zone = replica.zone
        if zone.is_starting:
            now_ms = host.clock.at(self._simulation.world.now_us).mono_ms
            sight.lately_ms.update(dict.fromkeys(sorted(zone.connected), now_ms))
        if zone.reached is sight.frames and zone.connected is sight.letters and not sight.links:
            return
        now_ms = host.clock.at(self._simulation.world.now_us).mono_ms
        lost = [peer for peer in sight.frames if peer not in zone.reached]
        connected = sorted(zone.connected - sight.letters)
        told = [peer for peer in sight.links if peer in zone.connected]
        sight.lately_ms.update(dict.fromkeys((*lost, *connected, *told), now_ms))
        sight.frames, sight.letters = zone.reached, zone.connected
        sight.links.clear()

    def crashed(self, host: Host) -> None:
        """Begin anew with the next life."""
        self._sights.pop(host.index, None)

    def snapshot(self) -> None:
        """Check what servers answer. Raises: Violation."""
        for host in self._simulation.world.hosts:
            replica = host.replica
            if not isinstance(replica, Replica) or not host.is_serving:
                continue
            answered = dict.fromkeys(_answered(host))
            present = (host.config.peer, *replica.zone.reached)
            for said in _said(replica, present):
                if said not in answered:
                    raise Violation(f"I6: {host.name} does not resolve {said[0]} to {said[1]}, which is reachable")
            # What an agent that stands still has let its server answer is answered on.
            possible = dict.fromkeys(_said(replica, (*present, *self._lately(host))))
            for said in () if host.is_paused else answered:
                if said not in possible:
                    raise Violation(f"I6: {host.name} resolves {said[0]} to {said[1]}, which is not reachable")
            ours = dict.fromkeys(_said(replica, (host.config.peer,)))
            for answers in host.served.values():
                are_others = [(answers.key, address_text(answer.address)) not in ours for answer in answers.hosts]
                ranks = [answer.rank for answer in answers.hosts]
                if ranks != sorted(ranks) or are_others != sorted(are_others):
                    raise Violation(f"I6: {host.name} resolves {answers.key} with remote addresses before local ones")

    def _lately(self, host: Host) -> tuple[PeerName, ...]:
        """Return peers for which a host may still answer, by its own clock."""
        sight = self._sights.get(host.index)
        now_ms = host.clock.at(self._simulation.world.now_us).mono_ms
        seen = {} if sight is None else sight.lately_ms
        return tuple(peer for peer, seen_ms in seen.items() if now_ms - seen_ms <= HOLD_DOWN_MS + SLACK_MS)

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> list[str]:
        """Say which names are not answered as they should be, now that nothing goes wrong any more."""
        problems: list[str] = []
        promised = {
            (name_of(user.name), address): holder.name
            for holder, _ in replicas
            for user in self._simulation.expected.users[holder.index].values()
            if user.is_attached and user.addresses
            for address in user.addresses
            # The kernel shows addresses, not names: who lost its journal with nobody to remember has none.
            if "amnesia" not in self._simulation.scenario.allow
        }
        book = self._simulation.expected.names
        for holder, _ in replicas:
            promised.update((said, holder.name) for said in book.promised(holder.index))
        for host, replica in replicas:
            problems.extend(_orphans(host, replica))
            answered = dict.fromkeys(_answered(host))
            expected = dict.fromkeys(_said(replica, (host.config.peer, *replica.mesh.next_hops)))
            missing = [said for said in (*expected, *promised) if said not in answered]
            if missing:
                name, what = missing[0]
                problems.append(f"{host.name} does not resolve {name} to {what}")
            extra = [said for said in answered if said not in expected]
            extra += [said for holder, _ in replicas for said in book.removed(holder.index) if said in answered]
            if extra:
                name, what = extra[0]
                problems.append(f"{host.name} resolves {name} to {what}, which no reachable host publishes")
        return problems


def _orphans(host: Host, replica: Replica) -> Iterator[str]:
    """Say which names have outlived their containers: workloads give names to attached ones only."""
    attached = {read_attachment_key(key)[0]: None for key, _ in replica.facts.of(host.config.peer, AttachmentRecord)}
    for _, record in replica.facts.of(host.config.peer, NameRecord):
        if record.container not in (*attached, EXPORTED, IMPORTED):
            yield f"{host.name} still publishes {record.name} for {record.container}, which is not attached"


def _answered(host: Host) -> Iterator[Said]:
    for key, answers in host.served.items():
        for one in answers.hosts:
            yield key, address_text(one.address)
        for service in answers.services:
            yield key, f"{service.target}:{service.port}"
        for text in answers.texts:
            yield key, text.text
        assert answers != NameAnswers(key), "names without records are removed"


def _said(replica: Replica, peers: tuple[PeerName, ...]) -> Iterator[Said]:
    """Yield what peers say of names, as the facts that a host holds have it."""
    for peer in peers:
        for _, name in replica.facts.of(peer, NameRecord):
            yield name.name.lower(), address_text(Address(name.address))
        for _, port in replica.facts.of(peer, PortRecord):
            yield f"{port.service}.{port.name}".lower(), f"{port.name}:{port.port}"
        for _, text in replica.facts.of(peer, TextRecord):
            for line in text.texts:
                yield text.name.lower(), line

"""Which addresses may be in use twice (an exception to I2): those of a host that was called dead, and lives.

Such a host gives away its addresses until it hears of its own removal, and others take them over meanwhile. The same
holds for hosts that a removal has passed over: they lose what the removed host gave them. A forced removal passes over
hosts that did not answer. Any removal passes over a host that its remover has never heard of, or believes to be dead.

`invariants` tells this class of every decision and every removal; it adds addresses to `allowed_duplicates` of the
expected state. As soon as a host can know of the removal, its new addresses must be unique again.
"""

from __future__ import annotations

from collections.abc import Sequence

from core.effects import Effect, Execute, Persist
from core.facts.index import FactIndex
from core.facts.keys import read_retired_key, retired_key
from core.facts.types import AddressRecord, RetiredRecord, RingClaim, parse
from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import EndpointAddress, Verb
from core.replica import Replica
from core.types import Address, PeerName, address_text
from sim.expected.state import ExpectedState
from sim.world.host import Host
from sim.world.world import World

Removals = dict[tuple[PeerName, str], RetiredRecord]
"""By remover, and key of the record."""


class AllowedDuplicates:
    """Keeps the list of addresses that may be given twice, in the expected state."""

    def __init__(self, world: World, expected: ExpectedState, facts: FactIndex) -> None:
        """`facts` are those of the observer who knows all."""
        self._world = world
        self._expected = expected
        self._facts = facts
        self._seen: Removals = {}
        self._passed_over: dict[tuple[PeerName, str], dict[PeerName, None]] = {}
        self._decided: dict[tuple[PeerName, str], tuple[RetiredRecord, dict[PeerName, None]]] = {}

    def note_removals(self) -> None:
        """Take note of removals that are new: all that the hosts concerned use now is in doubt, if they live."""
        now = {(taker, key): record for taker, key, record in self._facts.all(RetiredRecord)}
        fresh = {place: record for place, record in now.items() if self._seen.get(place) != record}
        self._seen = now
        for place, record in fresh.items():
            decided = self._decided.get(place)
            is_same = decided is not None and decided[0] == record
            self._passed_over[place] = decided[1] if decided and is_same else self._unasked(place[0])
        for host in self._world.hosts:
            if not self._concerning(host, fresh):
                continue
            for user in self._expected.users[host.index].values():
                self._expected.allowed_duplicates.update(dict.fromkeys(user.addresses))
            if isinstance(host.replica, Replica):
                # What it has given already, and will tell when it is on disk.
                for _, given in host.replica.facts.of(host.config.peer, AddressRecord):
                    self._allow(given.address, given.address + 1)
            for item in host.kernel.observe():
                if isinstance(item, EndpointAddress):
                    self._expected.allowed_duplicates[item.cidr.partition("/")[0]] = None

    def note_decisions(self, host: Host, effects: Sequence[Effect]) -> None:
        """Take note of whom a removal passes over, and of what a host gives before it can know of its own."""
        own = [
            fact
            for effect in effects
            if isinstance(effect, Persist)
            for delta in effect.deltas
            if delta.origin.peer == host.config.peer
            for fact in delta.facts
        ]
        puts_up = [
            op.object.cidr.partition("/")[0]
            for effect in effects
            if isinstance(effect, Execute)
            for op in effect.ops
            if isinstance(op.object, EndpointAddress | BridgeAddress) and op.verb is not Verb.REMOVE
        ]
        is_unaware = bool(own or puts_up) and self.is_unaware(host)
        if is_unaware:
            # The kernel will have it when more is known.
            self._expected.allowed_duplicates.update(dict.fromkeys(puts_up))
        for fact in own:
            body = None if fact.body is None else parse(fact.kind, fact.body)
            place = (host.config.peer, fact.key)
            if isinstance(body, RetiredRecord):
                before = self._decided.get(place)
                if before is None or before[0] != body:
                    # It may be on disk much later, when more is known.
                    self._decided[place] = (body, self._unasked(host.config.peer))
            elif not is_unaware:
                continue
            elif isinstance(body, AddressRecord):
                self._allow(body.address, body.address + 1)
            elif isinstance(body, RingClaim) and self._may_accept(PeerName(body.owner), host):
                self._allow(body.lo, body.hi)

    def note_isolated_founder(self, host: Host) -> None:
        """Take note of what a reinstalled host has assigned before it has heard from the others."""
        assert host.replica is not None, "it has just handled an event"
        for _, given in host.replica.facts.of(host.config.peer, AddressRecord):
            self._allow(given.address, given.address + 1)

    def _may_accept(self, receiver: PeerName, giver: Host) -> bool:
        """Say whether who gets something of a host that was removed knows that its remover was removed as well.

        Then it need not wait for the end of that removal, of which it may never hear. Else it was asked, or passed
        over, and should take nothing.
        """
        for host in self._world.hosts:
            if host.config.peer == receiver and host is not giver and isinstance(host.replica, Replica):
                dead = {read_retired_key(key): None for _, key, _ in host.replica.facts.all(RetiredRecord)}
                return any(taker in dead for taker, _ in self._concerning(giver, self._seen))
        return False

    def _allow(self, lo: int, hi: int) -> None:
        self._expected.allowed_duplicates.update((address_text(Address(address)), None) for address in range(lo, hi))

    def is_unaware(self, host: Host) -> bool:
        """Say whether a host was removed, or passed over, and cannot know it."""
        replica = host.replica
        if not isinstance(replica, Replica):
            return False
        concerning = self._concerning(host, self._seen)
        if not concerning:
            return False
        heard = {(taker, key): record for taker, key, record in replica.facts.all(RetiredRecord)}
        return any(heard.get(place) != record for place, record in concerning.items())

    def _unasked(self, taker: PeerName) -> dict[PeerName, None]:
        """Return the hosts that a remover does not know to be there."""
        replicas = [host.replica for host in self._world.hosts if host.config.peer == taker]
        asked = dict.fromkeys(peer for replica in replicas if isinstance(replica, Replica) for peer in replica.voters())
        return {host.config.peer: None for host in self._world.hosts if host.config.peer not in asked}

    def _concerning(self, host: Host, removals: Removals) -> Removals:
        """Return the removals that may have taken something from a host."""
        peer = host.config.peer
        return {
            place: record
            for place, record in removals.items()
            if place[1] == retired_key(peer) or peer in record.missing or peer in self._passed_over[place]
        }

"""Tracks the IP addresses that a simulation may allocate twice without violating invariant I2 (unique addresses).

`weave rmpeer` declares a host dead and hands its address ranges to another host. If the removed host is in fact alive,
it keeps allocating from those ranges until it learns of the removal, so duplicates are unavoidable. This module exempts
the addresses that such a host holds or allocates in that period, and no later ones. It also exempts the addresses that
a reinstalled host allocates before its former peers reconnect.

When a host learns of its removal is read from its facts, because that depends on gossip. I41 limits the delay.
"""

from collections.abc import Sequence

from core.effects import Effect, Execute, Persist
from core.facts.index import FactIndex
from core.facts.keys import read_retired_key, retired_key
from core.facts.types import AddressRecord, RetiredRecord, RingClaim, parse
from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import ContainerAddress, Verb
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.types import Address, PeerName, address_text
from crdt.fact import Origin
from sim.checks.purge import has_received
from sim.expected.state import ExpectedState
from sim.world.host import Host
from sim.world.world import World

Removals = dict[tuple[PeerName, str], RetiredRecord]
"""Keyed by the remover and the key of the record."""
REMOVALS_KEPT = 256
"""Older removals excuse no duplicates. This bounds the cost of runs with thousands of hosts."""


class AllowedDuplicates:
    """Maintains `allowed_duplicates` in the expected state. `invariants` reports all effects and removals to it.

    A removal can cause duplicates on two kinds of host, until they learn of it:

    - The removed host, if it is alive.
    - A host that was skipped, that is, not consulted about the removal. It loses any range that it has received from
      the removed host, but keeps allocating from that range.

    A removal skips the hosts that the removing host does not know of, or considers dead. A forced removal also skips
    the hosts that did not respond.
    """

    def __init__(self, world: World, expected: ExpectedState, facts: FactIndex) -> None:
        """`facts` are those of the global observer."""
        self._world = world
        self._expected = expected
        self._facts = facts
        self._published: Removals = {}
        self._seen: Removals = {}
        """The latest removals, including those whose records were deleted after a purge."""
        self._voters: dict[tuple[PeerName, str], OrderedSet[PeerName]] = {}
        self._decided: dict[tuple[PeerName, str], tuple[RetiredRecord, OrderedSet[PeerName]]] = {}
        self._written: dict[tuple[PeerName, str], tuple[Origin, int]] = {}
        self._reallocated: dict[str, OrderedSet[PeerName]] = {}
        """By address, the hosts that have allocated it since the first removal."""

    def record_removals(self) -> None:
        """Process new removals. Every address that an affected host uses may now be allocated again."""
        now = {(taker, key): record for taker, key, record in self._facts.all(RetiredRecord)}
        fresh = {fact_id: record for fact_id, record in now.items() if self._published.get(fact_id) != record}
        older = [item for item in self._seen.items() if item[0] not in fresh]
        self._published, self._seen = now, dict([*older[-REMOVALS_KEPT:], *fresh.items()])
        for fact_id, record in fresh.items():
            decided = self._decided.get(fact_id)
            is_same = decided is not None and decided[0] == record
            self._voters[fact_id] = decided[1] if decided and is_same else self._voters_of(fact_id[0])
        for host in self._world.hosts:
            if not self._concerning(host, fresh):
                continue
            for user in self._expected.users[host.index].values():
                self._expected.allowed_duplicates.add_all(user.addresses)
            if isinstance(host.replica, Replica):
                # Include allocations that are decided, but not yet durable or reported.
                for _, lease in host.replica.facts.of(host.config.peer, AddressRecord):
                    self._allow(lease.address, lease.address + 1)
            for item in host.kernel.observe():
                if isinstance(item, ContainerAddress):
                    self._expected.allowed_duplicates.add(item.cidr.partition("/")[0])

    def record_decisions(self, host: Host, effects: Sequence[Effect]) -> None:
        """Record which hosts a removal skips, and what a host allocates before it can know of its own removal."""
        own = [
            (delta.origin, fact)
            for effect in effects
            if isinstance(effect, Persist)
            for delta in effect.deltas
            if delta.origin.peer == host.config.peer
            for fact in delta.facts
        ]
        configured_ips = [
            op.object.cidr.partition("/")[0]
            for effect in effects
            if isinstance(effect, Execute)
            for op in effect.ops
            if isinstance(op.object, ContainerAddress | BridgeAddress) and op.verb is not Verb.REMOVE
        ]
        is_unaware = bool(own or configured_ips) and self.is_unaware(host)
        if is_unaware:
            # The kernel operation runs later, when the host may already know of the removal.
            self._expected.allowed_duplicates.add_all(configured_ips)
        for origin, fact in own:
            body = None if fact.body is None else parse(fact.kind, fact.body)
            fact_id = (host.config.peer, fact.key)
            if isinstance(body, AddressRecord) and self._decided:
                self._reallocated.setdefault(address_text(Address(body.address)), OrderedSet()).add(host.config.peer)
            if isinstance(body, RetiredRecord):
                before = self._decided.get(fact_id)
                if before is None or before[0] != body:
                    # The record may become durable much later, when the remover knows more hosts.
                    self._decided[fact_id] = (body, self._voters_of(host.config.peer))
                    self._written[fact_id] = (origin, fact.seq)
            elif not is_unaware:
                continue
            elif isinstance(body, AddressRecord):
                self._allow(body.address, body.address + 1)
            elif isinstance(body, RingClaim) and self._may_accept(PeerName(body.owner), host):
                self._allow(body.lo, body.hi)

    def record_isolated_founder(self, host: Host) -> None:
        """Record the allocations that a reinstalled host made before its former peers reconnected."""
        assert host.replica is not None, "it has just handled an event"
        for _, lease in host.replica.facts.of(host.config.peer, AddressRecord):
            self._allow(lease.address, lease.address + 1)

    def may_lose(self, host: Host, address: str) -> bool:
        """Return whether a host has been removed, and another host has allocated one of its addresses again."""
        peer = host.config.peer
        is_removed = any(key == retired_key(peer) for _, key in self._decided)
        return is_removed and any(other != peer for other in self._reallocated.get(address, ()))

    def _may_accept(self, receiver: PeerName, donor: Host) -> bool:
        """Return whether the recipient of a removed host's donation knows that the remover was removed as well.

        If so, it need not wait for the end of that removal, which it may never learn of. Otherwise it either voted or
        was skipped, and must not accept the donation.
        """
        for host in self._world.hosts:
            if host.config.peer == receiver and host is not donor and isinstance(host.replica, Replica):
                dead = {read_retired_key(key): None for _, key, _ in host.replica.facts.all(RetiredRecord)}
                takers = (taker for taker, _ in self._concerning(donor, self._seen))
                return any(taker in dead or host.replica.purged.get(taker) for taker in takers)
        return False

    def _allow(self, lo: int, hi: int) -> None:
        self._expected.allowed_duplicates.add_all(address_text(Address(address)) for address in range(lo, hi))

    def is_unaware(self, host: Host) -> bool:
        """Return whether a host was removed or skipped by a removal, and cannot know that yet."""
        replica = host.replica
        if not isinstance(replica, Replica):
            return False
        concerning = self._concerning(host, self._seen)
        return not all(self._knows(replica, fact_id, record) for fact_id, record in concerning.items())

    def _knows(self, replica: Replica, fact_id: tuple[PeerName, str], record: RetiredRecord) -> bool:
        """Return whether a host has the record of a removal, or has had it until a purge."""
        if replica.facts.get(*fact_id, RetiredRecord) == record:
            return True
        decided = self._decided.get(fact_id)
        return decided is not None and decided[0] == record and has_received(replica, *self._written[fact_id])

    def _voters_of(self, taker: PeerName) -> OrderedSet[PeerName]:
        """Return a remover's voters. All other hosts are skipped, including those that do not exist yet."""
        replicas = [host.replica for host in self._world.hosts if host.config.peer == taker]
        return OrderedSet(peer for replica in replicas if isinstance(replica, Replica) for peer in replica.voters())

    def _concerning(self, host: Host, removals: Removals) -> Removals:
        """Return the removals that may have taken addresses from a host."""
        peer = host.config.peer
        return {
            fact_id: record
            for fact_id, record in removals.items()
            if fact_id[1] == retired_key(peer) or peer in record.missing or peer not in self._voters[fact_id]
        }

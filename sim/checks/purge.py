"""Checks that departed hosts are purged, and that nothing is lost with them (invariant I22).

- A host that drops a stream still knows claims, services and policies of at least the versions that the stream had.
  A revision that any host has replaced is exempt: nobody need inherit it, and that host's stream may arrive later.
  This hides no failure to inherit, because the heir drops the stream first, and is checked at that moment.
- After faults end in a scenario with a short `purge_ms`, only the remaining hosts have streams, addresses and votes,
  and their records about the past are bounded. A purge may wait for a conflict in which every member has a record,
  because a stream has room for only one version of a policy or service.

The agent decides when it purges, so the first rule follows its list. What must survive comes from the writers' disks.
"""

from collections.abc import Iterator, Sequence

from core.effects import Effect, Persist
from core.facts.keys import read_retired_key, ring_prefix
from core.facts.types import KINDS, PolicyRecord, RetiredRecord, RingClaim, SeedAccepted, ServiceRecord, parse
from core.membership.inheritance import facts_of
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.types import Address, PeerName
from crdt.fact import Fact, Origin
from crdt.store import Store
from sim.checks.write_observer import record_of
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host

CLAIMS_PER_RANGE_MAX = 2
"""A host has one claim for each current range, and an older one may end inside it."""


class PurgeChecks:
    """Checks I22."""

    def __init__(self, simulation: Simulation, store: Store) -> None:
        """`store` is that of the global observer, which never drops a stream."""
        self._simulation = simulation
        self._store = store

    def applied(self, host: Host, effects: Sequence[Effect]) -> None:
        """Check the streams that a host has just dropped. Raises: Violation."""
        replica = host.replica
        if not isinstance(replica, Replica) or not replica.purged:
            return
        for origin in (origin for effect in effects if isinstance(effect, Persist) for origin in effect.dropped):
            entry, stream = replica.purged.get(origin.peer), self._store.stream(origin)
            if entry is None or stream is None or entry[0] != origin.incarnation:
                continue
            for fact in stream.live():
                if fact.seq <= entry[1] and _is_lost(replica, fact) and not self._is_superseded(fact):
                    raise Violation(f"I22: {host.name} dropped {fact.key} of {origin.peer}, and has nothing as new")

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Yield what hosts still hold of departed ones."""
        if not self._simulation.scenario.is_ageing:
            return
        members = OrderedSet(host.config.peer for host, _ in replicas)
        for host, replica in replicas:
            awaited = OrderedSet(self._holders_of_conflicts(replica, members))
            if remains := next(_remains(replica, members, awaited), ""):
                yield f"I22: {host.name} {remains}"

    def _holders_of_conflicts(self, replica: Replica, members: OrderedSet[PeerName]) -> Iterator[PeerName]:
        """Yield the peers that have a version of a contested name for which no member may have room."""
        writes, facts = self._simulation.expected.writes, replica.facts
        for key in filter(writes.is_contested, writes.by_key):
            holders = [peer for peer in facts.peers() if record_of(replica, peer, key)]
            if all(member in holders for member in members):
                yield from holders

    def _is_superseded(self, fact: Fact) -> bool:
        """Return whether any host has saved a later revision of a service or policy."""
        dropped = parse(fact.kind, fact.body or b"")
        if not isinstance(dropped, ServiceRecord | PolicyRecord):
            return False
        others = (stream.get(fact.key) for stream in map(self._store.stream, self._store.origins()) if stream)
        records = (parse(other.kind, other.body) for other in others if other and other.body)
        return any(isinstance(it, ServiceRecord | PolicyRecord) and it.revision > dropped.revision for it in records)


def has_received(replica: Replica, origin: Origin, seq: int) -> bool:
    """Return whether a host has had a stream up to a number, or holds what was adopted or inherited from it."""
    is_adopted = replica.facts.adopted(PeerName(origin.peer)) >= origin.incarnation
    is_purged = replica.purged.covers(origin.peer, (origin.incarnation, seq))
    return replica.store.seq(origin) >= seq or is_adopted or is_purged


def _is_lost(replica: Replica, fact: Fact) -> bool:
    facts, ring, body = replica.facts, replica.allocator.ring, parse(fact.kind, fact.body or b"")
    if isinstance(body, RingClaim) and ring is not None and fact.key.startswith(ring_prefix(ring.ring_id)):
        runs = ring.view().between(Address(body.lo), Address(body.hi))
        return any(run.rank[:2] < (body.generation, body.epoch) for run in runs)
    if isinstance(body, ServiceRecord | PolicyRecord):
        copies = (facts.get(peer, fact.key, type(body)) for peer in facts.peers())
        return not any(copy is not None and copy.revision >= body.revision for copy in copies)
    return False


def _remains(replica: Replica, members: OrderedSet[PeerName], awaited: OrderedSet[PeerName]) -> Iterator[str]:
    facts, ring = replica.facts, replica.allocator.ring
    for peer in facts.peers():
        # Only a version that knows all kinds in a stream may purge it.
        if peer not in (*members, *awaited) and all(fact.kind in KINDS for fact in facts_of(replica.store, peer)):
            yield f"still has the stream of {peer}"
    yield from (f"still waits for the vote of {peer}" for peer in replica.voters() if peer not in members)
    seeds = {name: None for _, _, vote in facts.all(SeedAccepted) for name in vote.value}
    for peer, key, _ in facts.all(RetiredRecord):
        removed = read_retired_key(key)
        if peer in members and removed not in seeds and facts.incarnation(removed) is None:
            yield f"still has a record about {removed}"
    if ring is None:
        return
    yield from (f"sees addresses of {peer}" for peer in ring.view().shares() if peer not in members)
    claims, ranges = len(facts.of(replica.config.peer, RingClaim)), len(ring.view().runs)
    if replica.purged and claims > CLAIMS_PER_RANGE_MAX * ranges:
        yield f"has {claims} claims for {ranges} ranges"

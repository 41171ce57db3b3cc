"""Checks the replicated state and the resource usage of each simulated agent (invariants I1, I4 and I7).

I1  Hosts store and relay the records of a newer software version byte for byte, although they cannot parse them.
I4  Hosts that hold the same records derive the same topology, numeric host IDs and address ownership from them.
I7  An agent's queues, timers and connections stay within their limits under all faults.

The code calls a replicated record a fact, and an agent's state machine a replica. `invariants` runs these checks.

I4 compares hosts with each other, so it cannot notice a mistake that all of them make; I2 and I9 do. For I7, only the
agent can report the sizes of its queues.
"""

from core.facts.index import FactIndex
from core.facts.types import NAMES, AddressRecord
from core.ipam.allocation.pending_allocations import PENDING_MAX
from core.ordered_set import OrderedSet
from core.persistence.pending_writes import COMMITS_MAX
from core.replica import Replica
from core.types import PeerName
from crdt.fact import STORE_ORIGINS_MAX, Delta, Fact, Origin
from sim.world.host import Host
from sim.world.names import TODAY
from sim.world.releases import is_ahead


def view_difference(replicas: list[tuple[Host, Replica]]) -> str:
    """Describe a view that does not match its host's facts, or another host's view of equal facts; else empty.

    A replica updates its index of facts incrementally, so that index is compared with one that is built from scratch.
    Address owners are not compared on a host that has agreed to a peer's removal (a fence), because such a host ignores
    that peer's later grants of addresses.
    """
    first: dict[int, tuple[Host, Replica]] = {}
    for host, replica in replicas:
        problem = _staleness(replica)
        if problem:
            return f"{host.name} has {problem}"
        other_host, other = first.setdefault(replica.store.digest.root, (host, replica))
        difference = _difference(replica, other)
        if difference:
            return f"{host.name} and {other_host.name} hold equal facts but have different {difference}"
    return ""


def contradiction(replica: Replica) -> str:
    """Describe contradictory gossip that a replica has received, which correct hosts never send; else empty."""
    if replica.marks.get("gossip.equivocation"):
        return "received two different facts with the same sequence number"
    return (
        "received a stream that does not match its fingerprint" if replica.marks.get("gossip.corrupt-replaced") else ""
    )


def contradiction_count(replica: Replica) -> int:
    """Return how many deltas have contradicted what a replica held."""
    return replica.marks.get("gossip.equivocation", 0) + replica.marks.get("gossip.corrupt-replaced", 0)


def _staleness(replica: Replica) -> str:
    """Describe the first kind of fact for which a rebuilt index differs from the replica's; else empty."""
    facts = replica.facts
    fresh = FactIndex(facts.me)
    for origin in replica.store.origins():
        if origin.incarnation > facts.adopted(PeerName(origin.peer)):
            stream = replica.store.stream(origin)
            assert stream is not None, "origins come from the store"
            fresh.absorb(origin, stream.live())
    fresh.fence(facts.fences)
    for kind, name in NAMES.items():
        if list(fresh.all(kind)) != list(facts.all(kind)):
            return f"an index of {name} facts that differs from its streams"
    return ""


def _difference(one: Replica, other: Replica) -> str:
    if one.mesh.short_ids.of_peers() != other.mesh.short_ids.of_peers():
        return "short ids"
    if one.mesh.topology.graph != other.mesh.topology.graph:
        return "topologies"
    rings = [replica.allocator.ring for replica in (one, other) if not replica.facts.fences]
    views = [(ring.ring_id, ring.view().runs) for ring in rings if ring is not None]
    is_same = len(views) == 2 and views[0][0] == views[1][0]
    return "address owners" if is_same and views[0] != views[1] else ""


class RelayedFacts:
    """Tracks the facts that hosts of a later version have written.

    Each host's copy is compared with what the fact's author has on disk. A fact is ignored if its author has since
    overwritten it, or has lost its disk.
    """

    def __init__(self) -> None:
        self._ahead: OrderedSet[int] = OrderedSet()
        self._facts: dict[tuple[Origin, str], Fact] = {}

    def observe(self, host: Host, delta: Delta) -> None:
        """Record a host's durable facts. This costs nothing unless the host has run a later version."""
        if host.release != TODAY:
            self._ahead.add(host.index)
        if host.index not in self._ahead:
            return
        if delta.since == 0:
            # This delta is the whole stream, so missing facts were deleted and their tombstones dropped.
            for key in [key for key in self._facts if key[0] == delta.origin]:
                del self._facts[key]
        for fact in delta.facts:
            before = self._facts.get((delta.origin, fact.key))
            if before is None or before.seq < fact.seq:
                self._facts[delta.origin, fact.key] = fact

    def loss(self, replicas: list[tuple[Host, Replica]]) -> str:
        """Describe a host that has lost or changed a fact that it cannot parse; empty if there is none."""
        writers = {replica.facts.me: None for _, replica in replicas}
        for (origin, key), fact in self._facts.items():
            if fact.body is None or not is_ahead(fact) or origin not in writers:
                continue
            for host, replica in replicas:
                stream = replica.store.stream(origin)
                held = None if stream is None else stream.get(key)
                if held != fact:
                    return f"{host.name} holds {held} instead of {fact} of {origin.peer}#{origin.incarnation}"
        return ""


DELTAS_MAX = 1_024
"""Received deltas that wait for a slow disk."""
QUEUES: dict[str, int] = {
    "commits": COMMITS_MAX,
    "deltas": DELTAS_MAX,
    "effects": 2 * PENDING_MAX,
    "addresses": PENDING_MAX,
}
TIMERS_MAX = 32
"""An agent's own timers, excluding those per connection, container, delayed release and peer."""
TIMERS_PER_PEER_MAX = 3
"""One each for the link, the transports and the keys."""
LINKS_PER_PEER_MAX = 8
"""Connections to one peer, allowing for simultaneous dials and old connections that have not timed out."""


def exceeded_limit(host: Host, replica: Replica, users: int, hosts: int) -> str:
    """Describe a limit that an agent exceeds; empty if there is none."""
    for name, size in replica.queues().items():
        if size > QUEUES[name]:
            return f"{size} {name} are queued, more than {QUEUES[name]}"
    limit = TIMERS_MAX + len(host.links) + TIMERS_PER_PEER_MAX * hosts + users
    if len(host.timers) > limit:
        limit += len(tuple(replica.facts.of(PeerName(replica.facts.me.peer), AddressRecord)))
    if len(host.timers) > limit:
        return f"{len(host.timers)} timers are set, more than {limit}"
    if len(host.links) > LINKS_PER_PEER_MAX * hosts:
        return f"{len(host.links)} connections are open, more than {LINKS_PER_PEER_MAX} per host"
    if len(replica.store.origins()) > STORE_ORIGINS_MAX:
        return f"{len(replica.store.origins())} streams are held, more than {STORE_ORIGINS_MAX}"
    return ""

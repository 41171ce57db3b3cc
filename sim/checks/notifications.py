"""Checks the simulator's invariants I41 and I42: where nothing is failing, gossip and kernel repairs take seconds.

Both have a periodic fallback: a comparison of digests every 10 s, and a dump of the kernel every minute. A network
whose notifications are broken therefore still converges, and only a deadline below those intervals reveals it.
"""

from collections.abc import Iterator

from core.facts.keys import link_key
from core.facts.types import NAMES, LinkRecord
from core.kernel.objects import LibnetworkVeth
from core.replica import Replica
from sim.checks.deadlines import Conditions, Rule
from sim.world.host import Host

IN_FLIGHT_US = 250_000
"""No message takes this long on a healthy path."""
WATCHED_US = 15_000_000
"""For how long after damage a kernel is compared. Doing that at all times would be slow, and I8 does it at the end."""


def facts_are_announced(conditions: Conditions) -> Iterator[str]:
    """A saved fact reaches all connected hosts at once, also through relays and on each side of a partition."""
    hosts = conditions.simulation.up()
    if len({host.replica.store.digest.root for host in hosts if host.replica is not None}) <= 1:
        return
    neighbours = {host.index: _healthy_neighbours(conditions, host) for host in hosts}
    for writer in hosts:
        for index in _healthy_group(writer, neighbours)[1:]:
            reader = conditions.simulation.world.hosts[index]
            if missing := _first_missing(conditions, writer, reader):
                yield f"{reader.name} has not received {missing} from {writer.name}, although the network is healthy"


def reported_damage_is_repaired(conditions: Conditions) -> Iterator[str]:
    """An agent restores an object as soon as the kernel reports that another program has deleted or changed it.

    Only the agent can tell whether the object is still needed. If it is wrong about that, I24, I30 or I39 fails.
    """
    now_us = conditions.simulation.world.now_us
    for host in conditions.simulation.up():
        recent = [damage.item for damage in host.damage if now_us - damage.at_us < WATCHED_US]
        # Docker moves an interface into its container only once, so the agent cannot replace it.
        keys = [item.key for item in recent if not isinstance(item, LibnetworkVeth)]
        if not keys or not conditions.can_act(host) or not conditions.paths.can_repair_kernel(host):
            continue
        assert isinstance(host.replica, Replica), "it can act"
        for item in host.replica.desired():
            if item.key in keys and item not in host.kernel.observe():
                yield f"{host.name} has not repaired {' '.join(item.key)}, although its kernel has reported the change"


RULES = (
    # In a full mesh, a relay waits for up to 4 s if it believes that the writer has a link to the reader.
    Rule("I41", facts_are_announced, deadline_s=5),
    Rule("I42", reported_damage_is_repaired, deadline_s=3),
)


def _healthy_neighbours(conditions: Conditions, host: Host) -> list[int] | None:
    """Return the hosts to which one is connected; None if it or any of its connections is impaired.

    A single such connection excuses a host, because it may have requested the fact there, and waits for a timeout.
    """
    simulation = conditions.simulation
    if host.is_paused or host.is_copy or host.disk.is_failing or simulation.may_be_refused(host):
        return None
    neighbours = []
    for connection, end in host.links.values():
        neighbour = connection.beyond(end).host
        if not connection.is_flowing or not simulation.world.network.is_healthy(host.index, neighbour):
            return None
        # Messages may still be queued behind one that a fault has delayed.
        if end.last_us > simulation.world.now_us + IN_FLIGHT_US:
            return None
        if not simulation.scenario.sparse or _is_published(host, simulation.world.hosts[neighbour]):
            neighbours.append(neighbour)
    return neighbours


def _is_published(one: Host, other: Host) -> bool:
    """In a sparse graph, a direct path carries no announcements until one of its ends publishes it as a link."""
    return any(
        isinstance(near.replica, Replica)
        and near.replica.facts.get(near.config.peer, link_key(far.config.peer), LinkRecord) is not None
        for near, far in ((one, other), (other, one))
    )


def _healthy_group(host: Host, neighbours: dict[int, list[int] | None]) -> list[int]:
    """Return a host, and then all that are connected to it, directly or not; nothing if any of them is impaired."""
    group = [host.index]
    for member in group:
        if (adjacent := neighbours.get(member)) is None:
            return []
        group += [index for index in dict.fromkeys(adjacent) if index not in group]
    return group


def _first_missing(conditions: Conditions, writer: Host, reader: Host) -> str:
    """Describe the oldest fact that a writer has saved and a reader lacks; empty if there is none."""
    assert writer.replica is not None, "it is connected"
    assert reader.replica is not None, "it is connected"
    origin = writer.replica.facts.me
    stream, received = writer.replica.store.stream(origin), reader.replica.store.seq(origin)
    if stream is None or stream.head.seq <= received:
        return ""
    # Hosts may reject the stream of a host that was removed, or that reuses sequence numbers after a restore (I1).
    if origin in conditions.simulation.forks or conditions.availability.is_leaving(writer):
        return ""
    # New links are announced with a growing delay on purpose. I30 limits that.
    urgent = (fact for fact in stream.since(received) if fact.kind != NAMES[LinkRecord])
    return next((f"fact {fact.seq} ({fact.key})" for fact in urgent), "")

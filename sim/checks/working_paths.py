"""Tracks which hosts have had running agents and a working path, direct or relayed, and since when.

The invariants I30, I31, I39 and I40 promise nothing for other hosts. Paths follow from the simulated world and the
scenario's steps, never from what an agent believes. The exemptions are in `is_working` for hosts, in `LINK_EXEMPTIONS`
for links, and in `_may_connect` for hosts that are not connected.
"""

from collections.abc import Iterator
from itertools import combinations
from math import inf
from typing import NamedTuple

from core.kernel.objects import SLEEVE
from core.mesh.connections.dial_attempts import RECONNECT_PEERS_MAX
from core.ordered_set import OrderedSet
from sim import actions
from sim.checks.closed_connections import ClosedConnections
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.tunnels import TRANSPORTS

SETTLED_US = 35_000_000
"""How long a path must have worked before anything is promised for it."""
SLOW_US, ROUND_TRIP_MAX_US = 500_000, 2_000_000
"""The round-trip times above which a line is slow, and above which nothing is promised."""
SLOW_EXTRA_US = 25_000_000
"""How much longer a slow line must have worked. Connecting, probing and gossip take about a dozen round trips."""
LOSS_MAX_PERCENT = 30
"""The packet loss above which nothing is promised."""
SURVIVED_US = 2_000_000
"""A younger connection may have replaced one that broke between two looks."""
HOSTS_MAX = 16
"""With more running hosts, tracking all pairs would take most of a run's time."""
FIRST_DIALS_US = 20_000_000
"""For this long after its start, an agent dials a target that has never answered without a long backoff."""
NOTIFIED_US = 5_000_000
"""Time to repair a change of the kernel after a notification (I42)."""
RESYNC_US = 80_000_000
"""Time for a periodic resync to find a change of the kernel without a notification, plus one retry."""

Pair = tuple[int, int]


class _Link(NamedTuple):
    """A direct path that works in both directions."""

    state: object
    """What must stay the same for it to count as working throughout."""
    since_us: int
    """Since when it counts as working. For a slow line, that is `SLOW_EXTRA_US` after it began to work."""


def blocks_tcp(simulation: Simulation, source: Host, target: Host) -> bool:
    """The agents need TCP, which is also the transport of last resort."""
    return not simulation.world.network.carries(source.index, target.index, TRANSPORTS[-1])


def lacks_password(_simulation: Simulation, source: Host, target: Host) -> bool:
    """Hosts stay apart without a common password."""
    return not any(key in target.keys for key in source.keys)


def loses_too_much(simulation: Simulation, source: Host, target: Host) -> bool:
    """Whether a dial succeeds in time is a matter of chance, and real transports begin to flap."""
    return simulation.world.network.loss_percent(source.index, target.index) > LOSS_MAX_PERCENT


def is_too_slow(simulation: Simulation, source: Host, target: Host) -> bool:
    """The manual promises nothing above this round-trip time, at which handshakes begin to time out."""
    return simulation.world.network.round_trip_us(source.index, target.index) > ROUND_TRIP_MAX_US


def has_dead_connection(_simulation: Simulation, source: Host, target: Host) -> bool:
    """Only a timeout reveals that a connection has died in a NAT or a suspend. Names may then be withheld briefly."""
    return any(
        not end.is_open or connection.has_lost_mapping
        for connection, end in source.links.values()
        if connection.beyond(end).host == target.index
    )


def has_broken_connection(simulation: Simulation, source: Host, target: Host) -> bool:
    """Corruption, an MTU black hole or a NAT timeout may break each new connection too.

    Such a line therefore counts only for as long as one connection survives on it.
    """
    network = simulation.world.network
    if network.is_intact(source.index, target.index):
        return False
    connections = network.between(source.index, target.index)
    survivors = [it for it in connections if it.is_flowing and simulation.world.now_us - it.made_us >= SURVIVED_US]
    return not survivors or len(survivors) < len(connections)


def blocks_punched_udp(simulation: Simulation, source: Host, target: Host) -> bool:
    """A link between two hosts behind NATs is punched, so it has no stream to fall back to."""
    network, ends = simulation.world.network, (source.index, target.index)
    return network.are_both_behind_nats(*ends) and not network.carries(*ends, SLEEVE)


LINK_EXEMPTIONS = (
    blocks_tcp,
    lacks_password,
    loses_too_much,
    is_too_slow,
    has_dead_connection,
    has_broken_connection,
    blocks_punched_udp,
)
"""A link does not count while one of these holds in either direction."""


class WorkingPaths:
    """The working links of a world, and the paths that they form."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._links: dict[Pair, _Link] = {}
        self._met: OrderedSet[tuple[object, object]] = OrderedSet()
        """The disks of the hosts that have been connected directly."""
        self._impaired_us: dict[int, int] = {}
        """When each host's kernel last rejected changes, or needed a resync while its agent was paused."""
        self.since_us: dict[Pair, int] = {}
        """For each ordered pair of connected hosts, since when the same links have connected them."""
        self.closed = ClosedConnections(self._world)
        self.changed_us = 0
        """When a link last began or ceased to work."""
        self.frozen_us = -SETTLED_US
        """When there was last a host that could not adapt its routes, although its neighbours may relay through it."""

    def look(self) -> None:
        """Record which links work. This must follow each step, and happen about once a second."""
        now_us, running = self._world.now_us, self._simulation.up()
        for host in self._world.hosts:
            is_resync_delayed = host.is_paused and not self.can_repair_kernel(host)
            if host.netlink.has_faults or host.kernel.foreign or is_resync_delayed:
                self._impaired_us[host.index] = now_us
        working = [host for host in running if self.is_working(host)]
        if len(working) < len(running):
            self.frozen_us = now_us
        links = {}
        if len(running) <= HOSTS_MAX:
            links = dict(self._working_links(working))
            self.closed.look()
        if links != self._links:
            self._links, self.changed_us, self.since_us = links, now_us, _paths(links)

    def is_settled(self, one: Host, other: Host) -> bool:
        """Return whether two hosts have had a working path for `SETTLED_US`."""
        since_us = self.since_us.get((one.index, other.index))
        return since_us is not None and self._world.now_us - since_us >= SETTLED_US

    def is_dependable(self, one: Host, other: Host) -> bool:
        """Return whether a path is settled, and has not depended on a frozen relay in that time."""
        return self.is_settled(one, other) and self._world.now_us - self.frozen_relay_us(one, other) >= SETTLED_US

    def frozen_relay_us(self, one: Host, other: Host) -> int:
        """Return when the traffic of two hosts may last have depended on a relay that could not adapt its routes."""
        # A TCP connection alone proves no direct link: it stays open for a while after its path has failed.
        link = self._links.get((min(one.index, other.index), max(one.index, other.index)))
        return self.frozen_us if link is None or not are_connected(one, other) else min(link.since_us, self.frozen_us)

    def lets_connect(self, one: Host, other: Host) -> bool:
        """Return whether two running hosts and the path between them work, so that they reconnect promptly."""
        is_usable = self.is_working(one) and self.is_working(other) and self._link_state(one, other) is not None
        return is_usable and not self._may_have_lost_many()

    def is_working(self, host: Host) -> bool:
        """Return whether the links of a running host count."""
        if host.is_paused:
            return False
        # It publishes a change of its links only once that is saved, so it may stay cut off.
        if host.disk.is_failing:
            return False
        # The network may rightly refuse a clone, and a host that a locked or full network need not admit.
        if host.is_copy or self._simulation.may_be_refused(host):
            return False
        # It may be unable to install routes. The rest of the time for a resync passes while its paths settle.
        return self._time_since_kernel_fault_us(host) > RESYNC_US - SETTLED_US and not self._is_repairing(host)

    def can_repair_kernel(self, host: Host) -> bool:
        """Return whether a kernel accepts changes, and has had none of which its agent may be unaware."""
        return self._time_since_kernel_fault_us(host) > RESYNC_US

    def has_intact_kernel(self, host: Host) -> bool:
        """Return whether a kernel accepts changes, and its agent has had the time to repair all damage."""
        return self.can_repair_kernel(host) and not self._is_repairing(host)

    def _is_repairing(self, host: Host) -> bool:
        return bool(host.damage) and self._world.now_us - host.damage[-1].at_us <= NOTIFIED_US

    def _time_since_kernel_fault_us(self, host: Host) -> float:
        """Return the time since a kernel last rejected changes, or was changed without a notification."""
        unreported_us = next((damage.at_us for damage in reversed(host.damage) if not damage.is_reported), -inf)
        stale_us = self._simulation.applied_us.get((actions.LeaveStaleObjects, host.index), -inf)
        return self._world.now_us - max(unreported_us, stale_us, self._impaired_us.get(host.index, -inf))

    def _working_links(self, hosts: list[Host]) -> Iterator[tuple[Pair, _Link]]:
        for one, other in combinations(hosts, 2):
            state = self._link_state(one, other)
            if state is not None:
                pair = one.index, other.index
                before = self._links.get(pair)
                is_same = before is not None and before.state == state
                link = before if before is not None and is_same else _Link(state, self._counts_from_us(one, other))
                if self._may_connect(one, other, link):
                    yield pair, link

    def _counts_from_us(self, one: Host, other: Host) -> int:
        is_slow = self._world.network.round_trip_us(one.index, other.index) > SLOW_US
        return self._world.now_us + SLOW_EXTRA_US * is_slow

    def _link_state(self, one: Host, other: Host) -> object:
        """Return what must stay the same for a link to count as working throughout; None if it does not work."""
        simulation, network = self._simulation, self._world.network
        for is_exempt in LINK_EXEMPTIONS:
            if is_exempt(simulation, one, other) or is_exempt(simulation, other, one):
                return None
        there, back = (one.index, other.index), (other.index, one.index)
        transports = [network.carries(*there, name) and network.carries(*back, name) for name in TRANSPORTS[:-1]]
        sizes = network.size_max(*there), network.size_max(*back)
        return one.life, other.life, transports, sizes, network.round_trip_us(*there) > SLOW_US

    def _may_connect(self, one: Host, other: Host, link: _Link) -> bool:
        """Return whether two hosts are connected, or one knows where to dial the other without a long backoff."""
        disks = one.disk.lifetime, other.disk.lifetime
        if (made_us := _connected_since_us(one, other)) is not None:
            self._met.add(disks)
            self._simulation.known_addresses.connected(one, other, self._world.now_us - max(made_us, link.since_us))
            return True
        if self._may_have_lost_many():
            return False
        diallers = [near for near, far in ((one, other), (other, one)) if self._simulation.can_find(near, far)]
        # An address that has never answered has a long backoff.
        if disks not in self._met:
            return any(link.since_us - host.started_us <= FIRST_DIALS_US for host in diallers)
        return bool(diallers)

    def _may_have_lost_many(self) -> bool:
        """The manual promises a prompt reconnection only for so many lost hosts."""
        return sum(host.life > 0 for host in self._world.hosts) > RECONNECT_PEERS_MAX + 1


def are_connected(one: Host, other: Host) -> bool:
    """Return whether two hosts have a TCP connection that is open at both ends."""
    return _connected_since_us(one, other) is not None


def _connected_since_us(one: Host, other: Host) -> int | None:
    for connection, end in one.links.values():
        far_end = connection.beyond(end)
        if far_end.host == other.index and far_end.is_open:
            return connection.made_us
    return None


def _paths(links: dict[Pair, _Link]) -> dict[Pair, int]:
    """Return the age of the oldest path between each pair of hosts. Source: Kruskal's algorithm."""
    members: dict[int, tuple[int, ...]] = {index: (index,) for pair in links for index in pair}
    since_us: dict[Pair, int] = {}
    for (one, other), link in sorted(links.items(), key=lambda item: item[1].since_us):
        if other in members[one]:
            continue
        for near in members[one]:
            for far in members[other]:
                since_us[near, far] = since_us[far, near] = link.since_us
        joined = members[one] + members[other]
        members.update(dict.fromkeys(joined, joined))
    return since_us

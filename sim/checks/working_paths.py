"""Tracks which hosts have had running agents and a working path, direct or relayed, and since when.

The invariants I30 and I31 promise nothing for other hosts. Paths follow from the simulated world and the scenario's
steps, never from what an agent believes. `docs/reference/simulator.md` gives the reason for each exemption.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import NamedTuple

from core.mesh.connections.dial_attempts import RECONNECT_PEERS_MAX
from core.ordered_set import OrderedSet
from sim import actions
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
"""The packet loss above which nothing is promised: whether a dial succeeds in time is then a matter of chance."""
HOSTS_MAX = 16
"""With more running hosts, tracking all pairs would take most of a run's time."""
FIRST_DIALS_US = 20_000_000
"""For this long after its start, an agent dials a target that has never answered without a long backoff."""
KERNEL_DAMAGE = (actions.DeleteKernelObject, actions.UnplugVeth, actions.LeaveStaleObjects)
"""An agent may get no notification of these."""
RESYNC_US = 80_000_000
"""Time for a periodic resync to find a change of the kernel without a notification, plus one retry."""

Pair = tuple[int, int]


class _Link(NamedTuple):
    """A direct path that works in both directions."""

    state: object
    """What must stay the same for it to count as working throughout."""
    since_us: int
    """Since when it counts as working. For a slow line, that is `SLOW_EXTRA_US` after it began to work."""


class WorkingPaths:
    """The working links of a world, and the paths that they form."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._links: dict[Pair, _Link] = {}
        self._met: OrderedSet[tuple[object, object]] = OrderedSet()
        """The disks of the hosts that have been connected directly."""
        self._impaired_us: dict[int, int] = {}
        """When each host's kernel last rejected changes."""
        self.since_us: dict[Pair, int] = {}
        """For each ordered pair of connected hosts, since when the same links have connected them."""
        self.changed_us = 0
        """When a link last began or ceased to work."""
        self.frozen_us = -SETTLED_US
        """When there was last a host that could not adapt its routes, although its neighbours may relay through it."""

    def look(self) -> None:
        """Record which links work. This must follow each step, and happen about once a second."""
        now_us, running = self._world.now_us, self._simulation.up()
        working = [host for host in running if self._is_working(host)]
        if len(working) < len(running):
            self.frozen_us = now_us
        links = dict(self._working_links(working)) if len(running) <= HOSTS_MAX else {}
        if links != self._links:
            self._links, self.changed_us, self.since_us = links, now_us, _paths(links)

    def is_settled(self, one: Host, other: Host) -> bool:
        """Return whether two hosts have had a working path for `SETTLED_US`."""
        since_us = self.since_us.get((one.index, other.index))
        return since_us is not None and self._world.now_us - since_us >= SETTLED_US

    def direct_since_us(self, one: Host, other: Host) -> int | None:
        """Return since when the link between two hosts has worked; None if it does not."""
        link = self._links.get((min(one.index, other.index), max(one.index, other.index)))
        return None if link is None else link.since_us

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

    def _is_working(self, host: Host) -> bool:
        simulation, now_us = self._simulation, self._world.now_us
        if host.netlink.has_faults or host.kernel.foreign:
            self._impaired_us[host.index] = now_us
        damage = (simulation.applied_us.get((kind, host.index)) for kind in KERNEL_DAMAGE)
        kernel_faults_us = [at_us for at_us in (*damage, self._impaired_us.get(host.index)) if at_us is not None]
        return not (
            host.is_paused
            or host.is_copy
            or host.disk.is_full
            or host.disk.is_read_only
            or host.disk.slow_us
            or any(now_us - at_us <= RESYNC_US - SETTLED_US for at_us in kernel_faults_us)
            or simulation.may_be_refused(host)
        )

    def _link_state(self, one: Host, other: Host) -> object:
        """Return what must stay the same for a link to count as working throughout; None if it does not work."""
        simulation, network = self._simulation, self._world.network
        directions = ((one.index, other.index), (other.index, one.index))
        transports = tuple(all(network.carries(*ends, transport) for ends in directions) for transport in TRANSPORTS)
        # TCP, the last transport, is also what the agents need.
        if not transports[-1] or not all(network.is_intact(*ends) for ends in directions):
            return None
        if not any(key in other.keys for key in one.keys) or any(ends in simulation.forgotten for ends in directions):
            return None
        if any(network.loss_percent(*ends) > LOSS_MAX_PERCENT for ends in directions):
            return None
        if _has_dead_connection(one, other) or _has_dead_connection(other, one):
            return None
        round_trip_us = network.round_trip_us(one.index, other.index)
        if round_trip_us > ROUND_TRIP_MAX_US:
            return None
        sleeves = [simulation.applied_us.get((actions.KillSleeve, host.index)) for host in (one, other)]
        return one.life, other.life, transports, sleeves, round_trip_us > SLOW_US

    def _may_connect(self, one: Host, other: Host, link: _Link) -> bool:
        """Return whether two hosts are connected, or one knows where to dial the other without a long backoff."""
        disks, hosts = (one.disk.lifetime, other.disk.lifetime), self._world.hosts
        if (made_us := _connected_since_us(one, other)) is not None:
            self._met.add(disks)
            self._simulation.known_addresses.connected(one, other, self._world.now_us - max(made_us, link.since_us))
            return True
        if sum(host.life > 0 for host in hosts) > RECONNECT_PEERS_MAX + 1:
            return False
        diallers = [near for near, far in ((one, other), (other, one)) if self._simulation.can_find(near, far)]
        if disks not in self._met:
            return any(link.since_us - host.started_us <= FIRST_DIALS_US for host in diallers)
        return bool(diallers)


def are_connected(one: Host, other: Host) -> bool:
    """Return whether two hosts have a TCP connection that is open at both ends."""
    return _connected_since_us(one, other) is not None


def _connected_since_us(one: Host, other: Host) -> int | None:
    for connection, end in one.links.values():
        far_end = connection.beyond(end)
        if far_end.host == other.index and far_end.is_open:
            return connection.made_us
    return None


def _has_dead_connection(host: Host, other: Host) -> bool:
    """Return whether a connection has died in a NAT or during a suspend, which only a timeout can reveal."""
    return any(
        not end.is_open or connection.has_lost_mapping
        for connection, end in host.links.values()
        if connection.beyond(end).host == other.index
    )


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

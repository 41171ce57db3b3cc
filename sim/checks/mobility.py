"""Checks the simulator's invariant I14: an IP address is reachable soon after it moves to another container.

After a move, other containers still have the old MAC address in their neighbour (ARP) caches, and the agents must get
those entries updated. This module makes containers on all hosts send to the addresses that move, and fails if a cache
entry stays wrong for longer than `LIMIT_US`.
"""

from collections.abc import Iterator

from core.facts.types import LinkRecord
from core.kernel.objects import ContainerAddress
from core.replica import Replica
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.packets import EndpointId, Plug

LIMIT_US = 1_500_000
"""A cache entry that is stale at every snapshot for this long is a violation."""
SWEEP_US = 65_000_000
"""Time for a periodic resync to repair changes whose notifications were lost."""
SENDERS_MAX = 4
"""Number of containers that send at each snapshot, in round-robin order."""

Flow = tuple[int, EndpointId, str]
"""The sending host and endpoint, and the destination address."""


class MobilityChecks:
    """Sends traffic to the addresses that the action `Move` moves, and checks the senders' neighbour caches.

    An entry counts as wrong only if a new ARP request would get the right answer. The deadline does not apply while the
    agents involved are down, paused or partitioned, or if the address moved while a kernel was losing netlink
    notifications. In those cases, the entry is left to expire by itself.

    A slow disk extends the deadline by its delay, because a host reports misdirected frames in a replicated record, and
    must write that record to disk before sending it. A stalled disk suspends the deadline.

    There is also no deadline while the holder's agent cannot know that its latest announcement was lost: a path failed
    briefly, or another host has outdated broadcast trees, and the agent has seen no link change since. Its next
    scheduled repetition, or expiry, corrects the entry. The same holds if packet loss has dropped it, which no agent
    can notice.
    """

    def __init__(self, simulation: Simulation) -> None:
        self._hosts = simulation.world.hosts
        self._traffic = simulation.world.traffic
        self._simulation = simulation
        self._snapshots = 0
        self._written_us = 0
        """The time by which slow disks will have completed all current writes."""
        self._lost: dict[Flow, tuple[object, int]] = {}
        self._arrived: dict[str, tuple[object, bool]] = {}
        self._links_changed: dict[int, tuple[object, int]] = {}
        """Per host, the version of its link facts, and the time of the last snapshot before that version."""
        self._previous_us = 0

    def snapshot(self) -> None:
        """Check I14. Raises: Violation."""
        if not self._simulation.scenario.kernels:
            return
        self._snapshots += 1
        self._record_arrivals()
        self._record_link_changes()
        now_us, lost = self._simulation.world.now_us, dict[Flow, tuple[object, int]]()
        self._written_us = max(self._written_us, *(now_us + host.disk.slow_us for host in self._hosts))
        for host, plug, ip in self._flows():
            flow = (host.index, plug.endpoint, ip)
            holder = self._lost_holder(host, plug, ip)
            if holder is None or self._was_lost_undetected(holder[0], host, ip):
                continue
            other, target = holder
            # A new holder, or a restart of either agent, restarts the deadline.
            episode = (other.index, target.endpoint, target.ifindex, other.life, host.life)
            before, since_us = self._lost.get(flow, (None, 0))
            lost[flow] = (episode, since_us if before == episode else max(now_us, self._written_us))
            if now_us - lost[flow][1] > LIMIT_US:
                cached = self._traffic.neighbours.look_up(host, plug, ip)
                raise Violation(
                    f"I14: {'/'.join(plug.endpoint)} on {host.name} does not reach {ip}, which is at "
                    f"{'/'.join(target.endpoint)} on {other.name}: its neighbour cache has {cached}, not {target.mac}"
                )
        self._lost = lost

    def _was_lost_undetected(self, holder: Host, host: Host, ip: str) -> bool:
        """Return whether the latest announcement was lost between two hosts, at random or with no link change since."""
        if holder is host or ip not in self._traffic.announcements:
            return False
        sent_us, trace = self._traffic.announcements[ip]
        if trace.has_random_loss and host.index not in trace.arrivals:
            return True
        has_left = any(source == holder.index for source, _ in trace.hops) or any(
            (drop.host, drop.why) == (holder.index, "cut") for drop in trace.drops
        )
        return has_left and host.index not in trace.arrivals and sent_us >= self._links_changed[holder.index][1]

    def _record_link_changes(self) -> None:
        """Record which agents have seen a link change since the previous snapshot."""
        for host in self._hosts:
            version = host.replica.facts.version(LinkRecord) if isinstance(host.replica, Replica) else ()
            if self._links_changed.get(host.index, (None, 0))[0] != version:
                self._links_changed[host.index] = (version, self._previous_us)
        self._previous_us = self._simulation.world.now_us

    def _record_arrivals(self) -> None:
        """Record the holders of the moving addresses, and whether a notification of the move may have been lost."""
        now_us = self._simulation.world.now_us
        links = [host.netlink for host in self._hosts]
        is_doubtful = any(
            link.is_mute or link.has_faults or 0 < link.heard_again_us > now_us - SWEEP_US for link in links
        )
        for ip in self._simulation.moving:
            holders = [(host.index, item) for host in self._hosts for item in host.kernel.using(ip)]
            before, was_doubtful = self._arrived.get(ip, ([], False))
            self._arrived[ip] = (holders, is_doubtful or (was_doubtful and before == holders))

    def _flows(self) -> Iterator[tuple[Host, Plug, str]]:
        """Yield the flows to check: those that were stale at the previous snapshot, and some more."""
        every = [(host, plug) for host in self._hosts for plug in self._traffic.plugs(host)]
        by_endpoint = {(host.index, plug.endpoint): (host, plug) for host, plug in every}
        for index, endpoint, ip in self._lost:
            if (index, endpoint) in by_endpoint:
                yield (*by_endpoint[index, endpoint], ip)
        if len(every) < 2:
            return
        moving = self._simulation.moving
        first = self._snapshots * SENDERS_MAX
        for count in range(min(SENDERS_MAX, len(every))):
            host, plug = every[(first + count) % len(every)]
            for ip in moving:
                if (host.index, plug.endpoint, ip) not in self._lost:
                    yield host, plug, ip

    def _lost_holder(self, host: Host, plug: Plug, ip: str) -> tuple[Host, Plug] | None:
        """Return the holder of an address if only a stale cache entry keeps the container from reaching it."""
        holders = [(other, item) for other in self._hosts for item in other.kernel.using(ip)]
        if self._arrived.get(ip, ((), False))[1]:
            return None
        other, item = holders[0] if len(holders) == 1 else (host, None)
        if not isinstance(item, ContainerAddress):
            return None
        target = other.kernel.tables().plug_of((item.container, item.ifname))
        if target is None or target == plug:
            return None
        cached = self._traffic.neighbours.look_up(host, plug, ip)
        if not cached or cached == target.mac or not self._can_announce(other, host):
            return None
        return (other, target) if self._traffic.neighbours.resolve(host, plug, ip) == target.mac else None

    def _can_announce(self, holder: Host, host: Host) -> bool:
        """Return whether the holder's agent can announce the move, and is connected to the sender's agent.

        The deadline is shorter than a reconnection, so it must start when the agents see one. I30 limits that time.
        """
        one, other = holder.replica, host.replica
        if not isinstance(one, Replica) or not isinstance(other, Replica):
            return False
        if holder.is_paused or host.is_paused or holder.netlink.has_faults or holder.netlink.is_mute:
            return False
        if holder.disk.is_stalled or host.disk.is_stalled or not one.mesh.in_sync:
            return False
        return holder is host or (host.config.peer in one.mesh.reached and holder.config.peer in other.mesh.reached)

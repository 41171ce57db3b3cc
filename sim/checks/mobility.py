"""Checks I14: a container reaches an address about a second after it has moved to another interface.

Containers on all hosts talk to the addresses that move (`Move`), so their neighbour caches hold them. The check looks
at these caches alone: whoever broadcasts a question gets a right answer, but frames go where the cache says. Nothing is
demanded while agents are down, paused or cut off from each other, or of addresses that moved while a kernel lost
notifications: there the caches must expire. A host tells of lost frames by a fact, which goes to its disk first: so the
delay of a slow disk is allowed on top.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.kernel.objects import EndpointAddress
from core.replica import Replica
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.packets import EndpointId, Plug

LIMIT_US = 1_500_000
"""What is wrong at one look and at all looks for so long is wrong for too long."""
SWEEP_US = 65_000_000
"""A kernel that was taken apart in silence is whole again after this long."""
TALKERS_MAX = 4
"""Containers that talk at each look; others have their turn at the next."""

Talk = tuple[int, EndpointId, str]
"""Who talks, by host and endpoint, to which address."""


class MobilityChecks:
    """Lets containers talk, and looks whether they find each other."""

    def __init__(self, simulation: Simulation) -> None:
        self._hosts = simulation.world.hosts
        self._traffic = simulation.world.traffic
        self._simulation = simulation
        self._looks = 0
        self._written_us = 0
        """When slow disks will have written what they were given until now."""
        self._lost: dict[Talk, tuple[object, int]] = {}
        self._arrived: dict[str, tuple[object, bool]] = {}

    def snapshot(self) -> None:
        """Check I14. Raises: Violation."""
        if not self._simulation.scenario.kernels:
            return
        self._looks += 1
        self._note_arrivals()
        now_us, lost = self._simulation.world.now_us, dict[Talk, tuple[object, int]]()
        self._written_us = max(self._written_us, *(now_us + host.disk.slow_us for host in self._hosts))
        for host, plug, ip in self._talks():
            talk = (host.index, plug.endpoint, ip)
            holder = self._lost_holder(host, plug, ip)
            if holder is None:
                continue
            other, target = holder
            # Another holder, or another life of an agent, is another story.
            story = (other.index, target.endpoint, target.ifindex, other.life, host.life)
            before, since_us = self._lost.get(talk, (None, 0))
            lost[talk] = (story, since_us if before == story else max(now_us, self._written_us))
            if now_us - lost[talk][1] > LIMIT_US:
                cached = self._traffic.neighbours.look_up(host, plug, ip)
                raise Violation(
                    f"I14: {'/'.join(plug.endpoint)} on {host.name} does not reach {ip}, which is at "
                    f"{'/'.join(target.endpoint)} on {other.name}: its neighbour cache has {cached}, not {target.mac}"
                )
        self._lost = lost

    def _note_arrivals(self) -> None:
        """Note where the addresses that move about are, and whether a kernel may have swallowed the news of it."""
        now_us = self._simulation.world.now_us
        links = [host.netlink for host in self._hosts]
        is_doubtful = any(
            link.is_mute or link.has_faults or 0 < link.heard_again_us > now_us - SWEEP_US for link in links
        )
        for ip in self._simulation.moving:
            holders = [(host.index, item) for host in self._hosts for item in host.kernel.using(ip)]
            before, was_doubtful = self._arrived.get(ip, ([], False))
            self._arrived[ip] = (holders, is_doubtful or (was_doubtful and before == holders))

    def _talks(self) -> Iterator[tuple[Host, Plug, str]]:
        """Yield who talks to which address at this look: whoever was lost at the last one, and some more."""
        every = [(host, plug) for host in self._hosts for plug in self._traffic.plugs(host)]
        by_place = {(host.index, plug.endpoint): (host, plug) for host, plug in every}
        for index, endpoint, ip in self._lost:
            if (index, endpoint) in by_place:
                yield (*by_place[index, endpoint], ip)
        if len(every) < 2:
            return
        moving = self._simulation.moving
        first = self._looks * TALKERS_MAX
        for count in range(min(TALKERS_MAX, len(every))):
            host, plug = every[(first + count) % len(every)]
            for ip in moving:
                if (host.index, plug.endpoint, ip) not in self._lost:
                    yield host, plug, ip

    def _lost_holder(self, host: Host, plug: Plug, ip: str) -> tuple[Host, Plug] | None:
        """Return who has an address that a container would find, and does not because of what it believes."""
        holders = [(other, item) for other in self._hosts for item in other.kernel.using(ip)]
        if self._arrived.get(ip, ((), False))[1]:
            return None
        other, item = holders[0] if len(holders) == 1 else (host, None)
        if not isinstance(item, EndpointAddress):
            return None
        target = other.kernel.tables().plug_of((item.container, item.ifname))
        if target is None or target == plug:
            return None
        believed = self._traffic.neighbours.look_up(host, plug, ip)
        if not believed or believed == target.mac or not self._can_tell(other, host):
            return None
        return (other, target) if self._traffic.neighbours.ask(host, plug, ip) == target.mac else None

    def _can_tell(self, holder: Host, host: Host) -> bool:
        """Say whether one agent is able to let everybody know, and reaches the other."""
        one, other = holder.replica, host.replica
        if not isinstance(one, Replica) or not isinstance(other, Replica):
            return False
        if holder.is_paused or host.is_paused or holder.netlink.has_faults or holder.netlink.is_mute:
            return False
        if not one.mesh.in_sync:
            return False
        return holder is host or (host.config.peer in one.mesh.reached and holder.config.peer in other.mesh.reached)

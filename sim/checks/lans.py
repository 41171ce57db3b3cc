"""Checks the simulator's invariant I25: hosts that have met on a LAN reconnect after faults end, without a third host.

It applies to two hosts that once had a working link over their shared subnet, and still have the disks that they had
then. It does not apply after an operator has separated the two, or removed or renumbered a host, or in a large network,
whose hosts keep only some links.
"""

from __future__ import annotations

from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.ordered_set import OrderedSet
from core.replica import Replica
from crdt.fact import Origin
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host

LIMIT_US = 90_000_000
"""Time for a dead connection to time out, for its link to expire, and for one more dial."""


class LanChecks:
    """Records which hosts have met, and checks that they reconnect."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        scenario, hosts = simulation.scenario, simulation.world.hosts
        on_lans = [hosts[index] for index in scenario.members() if scenario.hosts[index].lan and not scenario.sparse]
        self._pairs = [(one, other) for one in on_lans for other in on_lans if one.index < other.index]
        self._met: OrderedSet[tuple[Origin, Origin]] = OrderedSet()

    def snapshot(self) -> None:
        """Check I25. Raises: Violation."""
        simulation = self._simulation
        is_late = simulation.world.now_us > simulation.scenario.until_ms * 1000 + LIMIT_US
        for one, other in self._pairs:
            near, far = one.replica, other.replica
            if not isinstance(near, Replica) or not isinstance(far, Replica):
                continue
            pair = near.facts.me, far.facts.me
            if _reports_link(near, one, other) and _reports_link(near, other, one):
                self._met.add(pair)
            is_excused = simulation.called_dead or simulation.may_be_separated(one, other)
            is_excused = is_excused or "renumber" in simulation.done
            if is_late and pair in self._met and not is_excused and not near.mesh.reachable(other.config.peer):
                raise Violation(f"I25: {one.name} and {other.name} have met on their LAN, but do not reconnect")


def _reports_link(replica: Replica, writer: Host, peer: Host) -> bool:
    link = replica.facts.get(writer.config.peer, link_key(peer.config.peer), LinkRecord)
    return link is not None and link.established and link.by_shared_subnet

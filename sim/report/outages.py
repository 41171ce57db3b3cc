"""Observes which hosts cannot reach each other during a recorded run, and when.

Unlike invariant I30, this looks at all pairs of hosts, whether or not they have a working path, and judges nothing. It
only reads the world, so a recorded run is the same as one that is not recorded.
"""

from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations, permutations

from core.replica import Replica
from sim.checks.connectivity import dns_answers_of
from sim.checks.working_paths import HOSTS_MAX
from sim.report.run_log import Outage, OutageKind
from sim.simulation import Simulation
from sim.world.host import Host

LAUNCH_US = 3_000_000
"""Routes that appear this early in a run were missing only because the hosts had just been launched."""

_Key = tuple[OutageKind, int, int]


class OutageObserver:
    """Turns samples of the world into intervals."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._since_us: dict[_Key, int] = {}
        self._ended: list[Outage] = []

    def sample(self) -> None:
        """Record which outages have begun or ended since the last call."""
        if len(self._world.hosts) > HOSTS_MAX:
            return
        now_us, before = self._world.now_us, self._since_us
        self._since_us = {key: before.get(key, now_us) for key in self._failures()}
        for key, since_us in before.items():
            outage = Outage(*key, since_us, now_us)
            is_launch = outage.kind is OutageKind.ROUTE and now_us <= LAUNCH_US
            if key not in self._since_us and since_us < now_us and not is_launch:
                self._ended.append(outage)

    def until(self, end_us: int) -> tuple[Outage, ...]:
        """Return the outages up to a time, in the order in which they began."""
        ongoing = (Outage(*key, since_us, end_us) for key, since_us in self._since_us.items())
        outages = sorted((*self._ended, *ongoing), key=lambda outage: (outage.begin_us, outage.one, outage.other))
        return tuple(replace(item, end_us=min(item.end_us, end_us)) for item in outages if item.begin_us <= end_us)

    def _failures(self) -> Iterator[_Key]:
        started = [host for host in self._world.hosts if host.life > 0]
        for one, other in combinations(started, 2):
            if kind := self._traffic_failure(one, other):
                yield kind, one.index, other.index
        for one, other in permutations(started, 2):
            if not one.is_powered_off and self._lacks_names(one, other):
                yield OutageKind.DNS, one.index, other.index

    def _traffic_failure(self, one: Host, other: Host) -> OutageKind | None:
        if one.is_powered_off or other.is_powered_off:
            return OutageKind.POWER
        if self._world.traffic.plugs(one) and self._world.traffic.plugs(other):
            return None if self._delivers(one, other) and self._delivers(other, one) else OutageKind.TRAFFIC
        return OutageKind.ROUTE if _lacks_route(one, other) or _lacks_route(other, one) else None

    def _delivers(self, source: Host, target: Host) -> bool:
        """Return whether a bare frame, which no policy filters, passes between the first containers of two hosts."""
        traffic = self._world.traffic
        sender, receiver = traffic.plugs(source)[0], traffic.plugs(target)[0]
        return (target.index, receiver.endpoint) in traffic.trace(source, sender, receiver.mac).copies

    def _lacks_names(self, host: Host, owner: Host) -> bool:
        """Return whether a host does not resolve the oldest container of another, although that host does."""
        for user in self._simulation.expected.users[owner.index].values():
            if dns_answers_of(owner, user).hosts:
                answers = dns_answers_of(host, user)
                return not (answers.hosts or answers.unreachable)
        return False


def _lacks_route(host: Host, other: Host) -> bool:
    return isinstance(host.replica, Replica) and other.config.peer not in host.replica.mesh.next_hops

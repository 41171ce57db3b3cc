"""Checks the simulator's invariant I53 during a run: the times and the costs that the manual gives for hole punching.

- A pair that can be linked is linked within a minute. If it has been trying in vain, it may wait twice as long as that
  in addition, because the interval between attempts grows. The same holds for new keys after a clock has jumped.
- A link stays up while the network is calm.
- A connection without UDP is closed.
- No attempt is made by or towards a host without the option, and attempts become rare while nothing changes.

The network is calm while no path has a fault, and all running hosts work and have no dead connection.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations

from core.effects import Effect, Punch
from core.kernel.objects import SLEEVE
from sim.action import Action, ActionCategory
from sim.actions import Renumber, Reset, SetHolePunching
from sim.checks.deadlines import Conditions, Rule
from sim.checks.punched_links import are_linked, can_be_linked, can_meet, punched_connections
from sim.checks.working_paths import SETTLED_US
from sim.expected.state import Violation
from sim.world.host import Host
from sim.world.nat import PortMapping

LINK_US = 60_000_000
"""The deadline for a link without any backoff. It also holds without a server, when attempts are 40 s apart."""
ABSENCE_US = 120_000_000
"""After this long, the other hosts have noticed that a host is down, so its return ends their backoff."""
JUMP_US = 1_100_000
"""A step of the wall clock by more than a second calls for new keys."""
QUIET_US, RARE_US = 200_000_000, 30_000_000
"""After this long without a fault or a command, attempts at one peer are more than this far apart."""
SAME_ATTEMPT_US = 1_000_000


@dataclass(slots=True)
class _Pair:
    """The history of two hosts behind different NATs."""

    trying_us: int = 0
    """Since when they may have been trying in vain."""
    possible_us: int | None = None
    """Since when a link has been possible without interruption; None if it is not."""
    is_stable: bool = False
    """They had a link after it had been possible for `SETTLED_US`."""
    met_at: tuple[object, ...] = ()
    """Their public addresses and journals at the time of their last link."""


class PunchChecks:
    """Follows each pair of hosts that needs hole punching."""

    def __init__(self, conditions: Conditions) -> None:
        self._conditions = conditions
        self._simulation = conditions.simulation
        self._world = conditions.simulation.world
        self._pairs: dict[tuple[int, int], _Pair] = {}
        self._running_us: dict[int, int] = {}
        """When each host was last seen with a running agent."""
        self._returned_us: dict[int, int] = {}
        """When each host last started after `ABSENCE_US`."""
        self._skews_us: dict[int, int] = {}
        self._jumped_us: dict[int, int] = {}
        self._attempted_us: dict[tuple[int, int], int] = {}

    def performed(self, action: Action) -> None:
        """Check the links after a step. A reset ends a link, but leaves no fault behind. Raises: Violation."""
        if isinstance(action, Reset):
            pair = self._pairs.get((min(action.one, action.other), max(action.one, action.other)))
            if pair is not None:
                pair.possible_us, pair.is_stable = None, False
        self.look()

    def look(self) -> None:
        """Check the links. Call this about once a second. Raises: Violation."""
        network, hosts = self._world.network, self._world.hosts
        if not self._pairs and not any(host.config.punches_holes for host in hosts):
            return
        for host in hosts:
            self._follow(host)
        is_calm = self._conditions.is_calm()
        for one, other in combinations(hosts, 2):
            if network.are_both_behind_nats(one.index, other.index):
                self._check_pair(one, other, is_calm=is_calm)

    def applied(self, host: Host, effects: Sequence[Effect]) -> None:
        """Check the attempts that a host makes. Raises: Violation."""
        for effect in effects:
            if isinstance(effect, Punch):
                for target in (other for other in self._world.hosts if other.config.peer == effect.peer):
                    self._check_consent(host, target)
                    self._check_interval(host, target)

    def _follow(self, host: Host) -> None:
        """Record a host's return after an absence, and the jumps of its clock."""
        now_us, skew_us = self._world.now_us, host.clock.skew_us
        if abs(skew_us - self._skews_us.get(host.index, skew_us)) > JUMP_US:
            self._jumped_us[host.index] = now_us
        self._skews_us[host.index] = skew_us
        if host.replica is not None:
            if now_us - self._running_us.get(host.index, 0) >= ABSENCE_US:
                self._returned_us[host.index] = now_us
            self._running_us[host.index] = now_us

    def _check_pair(self, one: Host, other: Host, *, is_calm: bool) -> None:
        now_us, pair = self._world.now_us, self._pairs.setdefault((one.index, other.index), _Pair())
        is_linked = are_linked(one, other)
        jumped_us = max(self._jumped_us.get(host.index, 0) for host in (one, other))
        connections = punched_connections(self._simulation, one, other)
        is_current = is_linked and all(connection.made_us >= jumped_us for connection in connections)
        if is_current:
            pair.trying_us, pair.met_at = now_us, self._places(one, other)
        if not (is_calm and self._is_possible(one, other, pair)):
            pair.possible_us, pair.is_stable = None, False
            return
        if pair.possible_us is None:
            pair.possible_us = now_us
        if pair.is_stable and not is_linked:
            raise Violation(f"I53: {one.name} and {other.name} have lost their punched link without a cause")
        pair.is_stable = is_linked and now_us - pair.possible_us >= SETTLED_US
        trying_us = max(pair.trying_us, self._fresh_start_us(one, other))
        begin_us = max(pair.possible_us, trying_us, jumped_us)
        deadline_us = LINK_US + 2 * (begin_us - trying_us)
        if not is_current and now_us - begin_us > deadline_us:
            lack = "their link has no new keys since a clock has jumped" if is_linked else "their traffic is not direct"
            deadline_s = deadline_us // 1_000_000
            raise Violation(f"I53: after {deadline_s} s, {one.name} and {other.name} can punch holes, but {lack}")

    def _is_possible(self, one: Host, other: Host, pair: _Pair) -> bool:
        """Return whether two hosts have the option, and learn from a server or remember where to meet."""
        if not all(host.replica is not None and host.config.punches_holes for host in (one, other)):
            return False
        if can_be_linked(self._simulation, one, other, self._simulation.up()):
            return (one.index, other.index) in self._conditions.paths.since_us
        nats = (self._world.network.nat(host.index) for host in (one, other))
        keep_ports = all(nat is not None and nat.mapping is PortMapping.KEPT for nat in nats)
        return keep_ports and pair.met_at == self._places(one, other) and can_meet(self._simulation, one, other)

    def _fresh_start_us(self, one: Host, other: Host) -> int:
        """Return when both agents had last restarted, or one host had returned or got a new address."""
        both_started_us = min(one.started_us, other.started_us)
        returned_us = (self._returned_us.get(host.index, 0) for host in (one, other))
        moved_us = (self._simulation.applied_us.get((Renumber, host.index), 0) for host in (one, other))
        return max(both_started_us, *returned_us, *moved_us)

    def _places(self, one: Host, other: Host) -> tuple[object, ...]:
        addresses = self._world.network.addresses
        return addresses.public(one.index), addresses.public(other.index), one.disk.lifetime, other.disk.lifetime

    def _check_consent(self, host: Host, target: Host) -> None:
        """A host that has just removed the option is still tried until that news has arrived."""
        has_changed = (SetHolePunching, target.index) in self._simulation.applied_us
        is_known = not has_changed or self._conditions.paths.is_settled(host, target)
        if not host.config.punches_holes or (is_known and not target.config.punches_holes):
            raise Violation(f"I53: {host.name} punches holes towards {target.name} without the consent of both")

    def _check_interval(self, host: Host, target: Host) -> None:
        now_us, ends = self._world.now_us, (host.index, target.index)
        interval_us = now_us - self._attempted_us.get(ends, -RARE_US)
        self._attempted_us[ends] = now_us
        changes_us = (
            at_us for (kind, _), at_us in self._simulation.applied_us.items() if kind.tone is not ActionCategory.USE
        )
        quiet_us = now_us - max(host.started_us, self._conditions.paths.changed_us, *changes_us)
        if SAME_ATTEMPT_US < interval_us < RARE_US and quiet_us > QUIET_US and self._conditions.is_calm():
            raise Violation(f"I53: {host.name} still tries {target.name} every {interval_us // 1_000_000} s")


def useless_connections_are_closed(conditions: Conditions) -> Iterator[str]:
    """A punched connection has no stream, and its holes for UDP cannot be opened again."""
    simulation = conditions.simulation
    for connection in simulation.world.network.connections:
        if connection.punches is None or not connection.is_flowing:
            continue
        one, other = (simulation.world.hosts[end.host] for end in connection.ends)
        directions = (one.index, other.index), (other.index, one.index)
        has_udp = all(simulation.world.network.carries(*ends, SLEEVE) for ends in directions)
        is_behind_nats = simulation.world.network.are_both_behind_nats(one.index, other.index)
        if is_behind_nats and not has_udp and conditions.is_healthy(one) and conditions.is_healthy(other):
            yield f"{one.name} and {other.name} keep their connection of {connection.made_us // 1000} ms without UDP"


# Probes notice it within 8 s, and the connection then gets up to two slots of 10 s to recover.
RULES = (Rule("I53", useless_connections_are_closed, deadline_s=35),)

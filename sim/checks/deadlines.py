"""Runs the rules that allow a problem for a limited time, also during faults (such as invariants I39 to I42).

A rule is a function that describes what is wrong at this moment, and omits what its exemptions cover. A description
that it repeats without interruption until the rule's deadline is a violation.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from core.replica import Replica
from sim.checks.address_requests import AddressRequestChecks
from sim.checks.availability import AvailabilityChecks
from sim.checks.joined import JoinedChecks
from sim.checks.working_paths import HOSTS_MAX, WorkingPaths
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host

SAMPLES_PER_DEADLINE = 5
"""A rule that finds nothing runs only this often, to save CPU time. It may therefore notice a problem a fifth late."""


@dataclass(frozen=True, slots=True)
class Conditions:
    """What the world allows hosts to do at present."""

    simulation: Simulation
    paths: WorkingPaths
    availability: AvailabilityChecks
    requests: AddressRequestChecks
    joined: JoinedChecks

    def can_act(self, host: Host) -> bool:
        """Return whether an agent runs, and has recovered its facts. Until then, it leaves the kernel as it is."""
        return isinstance(host.replica, Replica) and not host.is_paused and not self.availability.is_recovering(host)

    def is_healthy(self, host: Host) -> bool:
        """Return whether a host can act, has a working disk and kernel, and is not leaving the network."""
        is_working = self.can_act(host) and self.paths.is_working(host) and self.paths.has_intact_kernel(host)
        return is_working and not self.availability.is_leaving(host)

    def is_calm(self) -> bool:
        """Return whether no path has a fault, and all running hosts are healthy and have no dead connection."""
        world, running = self.simulation.world, self.simulation.up()
        if world.network.has_faults or not all(map(self.is_healthy, running)):
            return False
        return all(connection.is_flowing for host in running for connection, _ in host.links.values())

    def healthy_hosts(self) -> list[Host]:
        return list(filter(self.is_healthy, self.simulation.world.hosts))


@dataclass(frozen=True, slots=True)
class Rule:
    """A promise with a deadline."""

    invariant: str
    problems: Callable[[Conditions], Iterator[str]]
    deadline_s: int


class DeadlineChecks:
    """Measures how long each problem has lasted."""

    def __init__(self, conditions: Conditions, rules: Sequence[Rule]) -> None:
        self._conditions = conditions
        self._since_us: dict[Rule, dict[str, int]] = {rule: {} for rule in rules}
        self._next_us = dict.fromkeys(rules, 0)

    def probe(self) -> None:
        """Run the rules that are due. Call this about once a second. Raises: Violation."""
        simulation, now_us = self._conditions.simulation, self._conditions.simulation.world.now_us
        is_tracked = len(simulation.up()) <= HOSTS_MAX
        for rule, before in self._since_us.items():
            if not before and now_us < self._next_us[rule]:
                continue
            deadline_us = rule.deadline_s * 1_000_000
            self._next_us[rule] = now_us + deadline_us // SAMPLES_PER_DEADLINE
            problems = rule.problems(self._conditions) if is_tracked else ()
            self._since_us[rule] = {problem: before.get(problem, now_us) for problem in problems}
            for problem, since_us in self._since_us[rule].items():
                if now_us - since_us >= deadline_us:
                    raise Violation(f"{rule.invariant}: after {rule.deadline_s} s, {problem}")

"""Checks invariant I29: what a command has acknowledged about a policy, a namespace or a service stays true.

After faults end, all hosts must show one `Outcome` for each name, and it must satisfy the `RULES`. The expectation is
the model in `sim.expected.writes`. A write counts if a host that must converge has acknowledged or saved it, and has
not lost that disk since. Every exemption is a limit that the manual states.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from core.effects import Effect, EmitLog
from core.facts.keys import service_key
from core.health.problems import Problem
from core.log_level import LogLevel
from core.ordered_set import OrderedSet
from core.replica import Replica
from sim.checks.write_observer import WriteObserver
from sim.expected.writes import REMOVAL, Write, replaced_by, value_of
from sim.simulation import Simulation
from sim.world.host import Host

CONCURRENT_WRITES_MAX = 32
"""More writes than this, of which none has seen a write, may replace it silently."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What a host shows for one name."""

    in_force: str
    reported: tuple[str, ...]
    """The losing values of a conflict about which it warns."""

    @property
    def shown(self) -> tuple[str, ...]:
        return self.in_force, *self.reported


def nothing_is_lost(outcome: Outcome, writes: list[Write], durable: list[Write]) -> Iterator[str]:
    """Each write is in force or reported, or was replaced by one that had seen it and is itself accounted for."""
    accounted = OrderedSet(write for write in writes if write.value in outcome.shown)
    while more := [write for write in writes if write not in accounted and _is_replaced(write, accounted)]:
        accounted.add_all(more)
    for write in durable:
        if write not in accounted and sum(map(write.is_concurrent_with, writes)) <= CONCURRENT_WRITES_MAX:
            yield f"{write} is lost without a warning"


def nothing_returns(outcome: Outcome, writes: list[Write], durable: list[Write]) -> Iterator[str]:
    """A write that was replaced is neither in force nor part of a conflict."""
    replaced = replaced_by(durable)
    possible = [write.value for write in writes if write not in replaced]
    if not durable:
        possible.append(REMOVAL)
    for value in outcome.shown:
        if value not in possible:
            yield f"{value or 'a removal'} counts, although it was replaced or never written"


def conflicts_are_real(outcome: Outcome, _writes: list[Write], _durable: list[Write]) -> Iterator[str]:
    """Equal writes are no conflict, and a removal never beats a change that it has not seen."""
    if outcome.in_force in outcome.reported:
        yield "equal writes are reported as a conflict"
    elif outcome.in_force == REMOVAL and outcome.reported:
        yield f"a removal has beaten {outcome.reported[0]}"


RULES = (nothing_is_lost, nothing_returns, conflicts_are_real)


class WriteChecks:
    """Checks I29."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._writes = simulation.expected.writes
        self.observer = WriteObserver(simulation)
        self._reported_lost: OrderedSet[str] = OrderedSet()

    def applied(self, host: Host, effects: Sequence[Effect]) -> None:
        """Note the conflicts of which a host reports that a restore has lost a version. A restart ends that warning."""
        if not any(isinstance(effect, EmitLog) and effect.level is LogLevel.WARNING for effect in effects):
            return
        contested = list(filter(self._writes.is_contested, self._writes.by_key))
        if not contested or not isinstance(host.replica, Replica):
            return
        for problem in host.replica.describe(host.clock.at(self._simulation.world.now_us)).problems:
            if problem.kind == Problem.RECORDS_LOST:
                self._reported_lost.add_all(key for key in contested if _name_of(key) in problem.result.split())

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Yield the names on which hosts disagree, and the rules that are broken."""
        if not self._writes.by_key or not replicas:
            return
        by_host = {host.name: self._outcomes(host, replica) for host, replica in replicas}
        for key, writes in self._writes.by_key.items():
            outcomes = {name: of_host[key] for name, of_host in by_host.items()}
            outcome, *others = OrderedSet(outcomes.values())
            if others:
                yield f"I29: the hosts disagree about {key}: {outcomes}"
            elif key not in self._reported_lost and key not in self._writes.outside_model:
                durable = [write for write in writes if any(host.disk.lifetime in write.disks for host, _ in replicas)]
                for rule in RULES:
                    yield from (f"I29: {key}: {problem}" for problem in rule(outcome, writes, durable))

    def _outcomes(self, host: Host, replica: Replica) -> dict[str, Outcome]:
        status = replica.describe(host.clock.at(self._simulation.world.now_us))
        in_force = {service_key(service.name): value_of(service) for service in status.services}
        for (key, cluster), known in replica.policy.registry.known.items():
            if not cluster:
                in_force[key] = value_of(known.record)
        warned = [problem.subject for problem in status.problems if problem.kind == Problem.WRITE_CONFLICT]
        reported = {
            conflict.key: tuple(value_of(version.record) for version in conflict.losers)
            for conflict in status.conflicts
            if _name_of(conflict.key) in warned
        }
        return {key: Outcome(in_force.get(key, REMOVAL), reported.get(key, ())) for key in self._writes.by_key}


def _is_replaced(write: Write, others: OrderedSet[Write]) -> bool:
    """Equal concurrent writes are merged, so that whatever replaces one of them replaces all."""
    return any(
        write in other.may_replace or (write.value == other.value and write.is_concurrent_with(other))
        for other in others
    )


def _name_of(key: str) -> str:
    return key.partition("/")[2].strip("/")

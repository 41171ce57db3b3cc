"""Plays a scenario: a phase with faults, then a phase without, in which everything must come right.

Actions come from the steps of the scenario, or, with a profile, from generators that the seed drives (`sim.faults`).
Generated actions are recorded as steps, so every run is a scenario: played again, it gives the same trace.

    report = play(draw(17))              # the quiet world of seed 17
    report = run_seed(17)                # with all that the seed lets happen
    again = play(report.scenario)        # the same run, from its steps

Source: TigerBeetle's VOPR (safety phase, then liveness phase).
"""

from __future__ import annotations

import random
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from html import escape
from typing import Protocol

from core.config import Config, Recovered
from core.kernel.objects import FASTDP, SLEEVE
from core.protocol.wire import decode, encode
from core.replica import Replica
from sim.action import Action
from sim.checks.expectations import check_expectation
from sim.checks.invariants import Checks
from sim.expected.state import Violation
from sim.faults.generator import Schedule
from sim.faults.injection import FaultInjector, end_faults, free_idle_addresses
from sim.faults.workload import Workload
from sim.generate import PROFILES as PROFILES
from sim.generate import draw
from sim.scenario import Scenario, Step
from sim.simulation import Simulation
from sim.world.releases import install
from sim.world.world import World

SNAPSHOT_MS = 1_000
"""Between two looks at whole stores."""
SETTLE_US = 900_000_000
"""Time to converge: back-off of up to 6 minutes, then held links, retries and rounds of gossip."""
PATIENCE_US = 20_000_000
"""After this long, who still waits may wait for space that others hold for nothing."""
FIRST_LOOK_US = 100_000
LOOK_MAX_US = 5_000_000
"""After faults have ended, the world is looked at often at first, then more rarely."""

MakeReplica = Callable[[Config, Recovered, random.Random], Replica]


class Source(Protocol):
    """Where actions come from."""

    def next_ms(self) -> int | None:
        """Return when there is something to be done next; None when nothing is left."""

    def take(self) -> Iterator[Action]:
        """Yield what is to be done then."""


class Script:
    """The steps of a scenario."""

    def __init__(self, steps: tuple[Step, ...]) -> None:
        self._steps = steps
        self._index = 0

    def next_ms(self) -> int | None:
        """Return the time of the next step."""
        return self._steps[self._index].at_ms if self._index < len(self._steps) else None

    def take(self) -> Iterator[Action]:
        """Yield the next step's action."""
        self._index += 1
        yield self._steps[self._index - 1].action


@dataclass(frozen=True, slots=True)
class Report:
    """What came of a run."""

    scenario: Scenario
    """All that happened, as a script."""
    proof: str
    """Hash of the whole trace."""
    events: int
    """Lines of it."""
    answers: int
    """Requests that were answered well."""
    virtual_ms: int
    """How long it took in the world."""
    converged_ms: int
    """Virtual time from the end of faults until all was well."""
    violation: str
    """What went wrong; empty if nothing did."""
    marks: dict[str, int]
    """How often each marked place in the replica was passed."""
    actions: dict[str, int]
    """How often each kind of action took place."""
    outcomes: dict[str, int]
    """Answers by kind of request, those with no as `no <kind>`."""
    tail: tuple[str, ...]
    """The end of the trace, if something went wrong."""

    def __str__(self) -> str:
        said = (
            f"hosts: {len(self.scenario.hosts)}, steps: {len(self.scenario.steps)}, {self.events} events in "
            f"{self.virtual_ms / 1000} virtual seconds, {self.answers} successful requests\nproof {self.proof}\n"
        )
        if self.violation:
            return f"{said}VIOLATED: {self.violation}"
        return f"{said}all invariants hold; converged {self.converged_ms / 1000} s after faults ended"

    def _repr_html_(self) -> str:
        """Return what notebooks show: not all fields, a scenario may have thousands of steps."""
        return f"<pre>{escape(str(self))}</pre>"


def play(scenario: Scenario, make: MakeReplica = Replica, *, profile: str = "") -> Report:
    """Play a scenario to its end. With a profile, its seed chooses what happens instead of its steps."""
    return Run(scenario, make, profile=profile).play()


def run_seed(seed: int, make: MakeReplica = Replica, *, profile: str = "all") -> Report:
    """Run what a seed stands for in a profile, one of `PROFILES`: the same on every machine and in every process."""
    assert profile in PROFILES, f"unknown profile {profile}"
    return play(draw(seed, profile), make, profile=profile)


class Run:
    """One world from beginning to end; `until` lets it be looked at on the way."""

    def __init__(self, scenario: Scenario, make: MakeReplica = Replica, *, profile: str = "") -> None:
        self.scenario = scenario
        self.world = World(scenario.seed, scenario.configs(), make, codec=lambda message: decode(encode(message)))
        for source, target in scenario.walls:
            self.world.network.wall(source, target)
        for source, target in scenario.firewalls:
            self.world.network.block_always(source, target, FASTDP)
        for source, target in scenario.tcp_only:
            for transport in (FASTDP, SLEEVE):
                self.world.network.block_always(source, target, transport)
        for index, spec in enumerate(scenario.hosts):
            if spec.behind_nat:
                self.world.network.put_behind_nat(index)
            install(self.world.hosts[index], spec.release)
        self.simulation = Simulation(self.world, scenario)
        self.checks = Checks(self.simulation)
        self.world.watcher = self.checks
        self._steps: list[Step] = []
        self._source: Source = Script(scenario.steps)
        if profile:
            self._source = schedule = Schedule()
            Workload(self.simulation, schedule, scenario.seed, profile)
            FaultInjector(self.simulation, schedule, scenario.seed, profile)
        self._snapshot_ms = SNAPSHOT_MS
        self._has_begun = False

    def play(self) -> Report:
        """Play to the end, and say what came of it."""
        converged_us, violation = 0, ""
        try:
            for expectation in self.scenario.expect:
                if expectation.at_ms < self.scenario.until_ms:
                    self.until(expectation.at_ms)
                    check_expectation(self.simulation, expectation)
            self.until(self.scenario.until_ms)
            converged_us = self._settle()
            for expectation in self.scenario.expect:
                if expectation.at_ms >= self.scenario.until_ms:
                    check_expectation(self.simulation, expectation)
        except Violation as found:
            violation = str(found)
        except Exception:
            # A bug in the replica is a finding like any other, and its seed must be told.
            violation = f"crash: {traceback.format_exc()}"
        world, expected = self.world, self.simulation.expected
        outcomes = {**expected.done, **{f"no {kind}": count for kind, count in expected.refusals.items()}}
        return Report(
            scenario=replace(self.scenario, steps=tuple(self._steps)),
            proof=world.trace.value,
            events=world.trace.line_count,
            answers=expected.answers,
            virtual_ms=world.now_us // 1000,
            converged_ms=converged_us // 1000,
            violation=violation,
            marks=dict(sorted(world.marks.items())),
            actions=dict(sorted(self.simulation.done.items())),
            outcomes=dict(sorted(outcomes.items())),
            tail=tuple(world.trace.tail) if violation else (),
        )

    def until(self, end_ms: int) -> None:
        """Let everything happen before a time of the phase with faults. Raises: Violation."""
        if not self._has_begun:
            self._has_begun = True
            for index, spec in enumerate(self.scenario.hosts):
                if spec.starts:
                    self.world.start(self.world.hosts[index])
        end_ms = min(end_ms, self.scenario.until_ms)
        while True:
            next_ms = self._source.next_ms()
            is_step = next_ms is not None and next_ms < min(end_ms, self._snapshot_ms)
            at_ms = next_ms if is_step and next_ms is not None else min(end_ms, self._snapshot_ms)
            self.world.run(at_ms * 1000)
            if is_step:
                for action in self._source.take():
                    self._apply(Step(at_ms, action))
            elif at_ms == self._snapshot_ms:
                self._snapshot_ms += SNAPSHOT_MS
                self.checks.snapshot()
            if not is_step and at_ms >= end_ms:
                return

    def _apply(self, step: Step) -> None:
        """Take a step, and record it if it takes place; what breaks a promise at once has taken place."""
        took_place = True
        try:
            took_place = self.simulation.apply(step.action)
        finally:
            if took_place:
                self._steps.append(step)

    def _settle(self) -> int:
        """Wait until all is well; return how long it took, in virtual microseconds. Raises: Violation."""
        begin_us, look_us = self.world.now_us, FIRST_LOOK_US
        end_faults(self.simulation)
        problems = ["convergence was not checked"]
        while problems:
            if self.world.now_us - begin_us > SETTLE_US:
                raise Violation("I8: " + "; ".join(problems))
            self.world.run(self.world.now_us + look_us)
            look_us = min(look_us * 2, LOOK_MAX_US)
            self.checks.snapshot()
            problems = self.checks.unfinished()
            if problems and self.world.now_us - begin_us >= PATIENCE_US:
                free_idle_addresses(self.simulation)
        self.checks.promises()
        return self.world.now_us - begin_us

"""Runs a simulation scenario: a safety phase with faults, then a liveness phase in which the cluster must converge.

Actions (user requests and faults) come from the timed steps of the scenario. If a profile is given, they come instead
from the seeded random generators that it selects (`sim.faults`). Generated actions are recorded as steps, so every run
yields a scenario that reproduces the same sequence of events.

    report = play(draw(17))              # the hosts of seed 17, without workload or faults
    report = run_seed(17)                # with the workload and faults of that seed
    again = play(report.scenario)        # the same run, from its steps

Source: TigerBeetle's VOPR.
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
"""Interval between checks of whole stores."""
SETTLE_US = 900_000_000
"""The deadline for convergence. It covers a back-off of up to 6 minutes, held links, retries and gossip rounds."""
RELEASE_IDLE_AFTER_US = 20_000_000
"""After this time, idle addresses are released, because pending requests may be waiting for them."""
FIRST_CHECK_US = 100_000
CHECK_INTERVAL_MAX_US = 5_000_000
"""In the liveness phase, the interval between convergence checks doubles up to this limit."""

MakeReplica = Callable[[Config, Recovered, random.Random], Replica]


class Source(Protocol):
    """A source of actions."""

    def next_ms(self) -> int | None:
        """Return the time of the next actions, or None if there are no more."""

    def take(self) -> Iterator[Action]:
        """Yield the actions that are due at that time."""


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
    """The result of a run."""

    scenario: Scenario
    """The scenario with all steps that were applied."""
    proof: str
    """Hash of the whole trace."""
    events: int
    """Number of trace lines."""
    answers: int
    """Number of successful requests."""
    virtual_ms: int
    """Simulated duration of the run."""
    converged_ms: int
    """Virtual time from the end of faults until convergence."""
    violation: str
    """Empty if the run passed."""
    marks: dict[str, int]
    """How often each coverage mark was reached."""
    actions: dict[str, int]
    """How often each kind of action was applied."""
    outcomes: dict[str, int]
    """Responses by kind of request. Refusals are counted as `no <kind>`."""
    tail: tuple[str, ...]
    """The last lines of the trace, if the run failed."""
    refused: tuple[str, ...] = ()
    """The time, host, request and reason of each refusal."""
    skipped: tuple[Step, ...] = ()
    """The scenario's steps that did not apply at their time, or came after its end."""

    def __str__(self) -> str:
        summary = (
            f"hosts: {len(self.scenario.hosts)}, steps: {len(self.scenario.steps)}, {self.events} events in "
            f"{self.virtual_ms / 1000} virtual seconds, {self.answers} successful requests\nproof {self.proof}\n"
        )
        names = tuple(host.nickname for host in self.scenario.hosts)
        for step in self.skipped:
            where = "" if step.action.place is None else f" on {names[step.action.place]}"
            summary += f"skipped at {step.at_ms / 1000} s{where}: {step.action.caption(names)}\n"
        summary += "".join(f"refused {text}\n" for text in self.refused)
        if self.violation:
            return f"{summary}VIOLATED: {self.violation}"
        return f"{summary}all invariants hold; converged {self.converged_ms / 1000} s after faults ended"

    def _repr_html_(self) -> str:
        """Return the summary for notebooks. The default would list thousands of steps."""
        return f"<pre>{escape(str(self))}</pre>"


def play(scenario: Scenario, make: MakeReplica = Replica, *, profile: str = "") -> Report:
    """Run a scenario to its end.

    With a profile, actions are generated from its seed instead of taken from its steps.
    """
    return Run(scenario, make, profile=profile).play()


def run_seed(seed: int, make: MakeReplica = Replica, *, profile: str = "all") -> Report:
    """Run a seed with one of `PROFILES`. The result is the same on every machine and in every process."""
    assert profile in PROFILES, f"unknown profile {profile}"
    return play(draw(seed, profile), make, profile=profile)


class Run:
    """One run of a scenario. `until` advances it partway, for inspection."""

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
            if spec.lan:
                self.world.network.lans.join(index, spec.lan, spec.also_at)
            install(self.world.hosts[index], spec.release)
        self.simulation = Simulation(self.world, scenario)
        self.checks = Checks(self.simulation)
        self.world.watcher = self.checks
        self._steps: list[Step] = []
        self._skipped: list[Step] = []
        self._source: Source = Script(scenario.steps)
        if profile:
            self._source = schedule = Schedule()
            Workload(self.simulation, schedule, scenario.seed, profile)
            FaultInjector(self.simulation, schedule, scenario.seed, profile)
        self._snapshot_ms = SNAPSHOT_MS
        self.snapshot_every_ms = SNAPSHOT_MS
        """The interval between checks of whole stores. Runs of many days use a longer one."""
        self._has_begun = False

    def play(self) -> Report:
        """Run to the end, and return the report."""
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
        except Violation as error:
            violation = str(error)
        except Exception:
            # An exception in the replica is a finding too, and must be reported with its seed.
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
            refused=tuple(self.simulation.refused),
            skipped=(*self._skipped, *(step for step in self.scenario.steps if step.at_ms >= self.scenario.until_ms)),
        )

    def until(self, end_ms: int) -> None:
        """Advance the safety phase up to, but not including, `end_ms`. Raises: Violation."""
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
                self._snapshot_ms += self.snapshot_every_ms
                self.checks.snapshot()
            if not is_step and at_ms >= end_ms:
                return

    def _apply(self, step: Step) -> None:
        """Apply a step, and record whether it was skipped. A step that raises a violation counts as applied."""
        is_applied = True
        try:
            is_applied = self.simulation.apply(step.action)
        finally:
            if is_applied:
                self._steps.append(step)
            elif isinstance(self._source, Script):
                self._skipped.append(step)

    def _settle(self) -> int:
        """Run the liveness phase, and return the virtual microseconds until convergence. Raises: Violation."""
        begin_us, interval_us = self.world.now_us, FIRST_CHECK_US
        end_faults(self.simulation)
        problems, is_late = ["convergence was not checked"], False
        while problems:
            if is_late:
                raise Violation("I8: " + "; ".join(problems))
            self.world.run(self.world.now_us + interval_us)
            interval_us = min(interval_us * 2, CHECK_INTERVAL_MAX_US)
            self.checks.snapshot()
            is_late = self.world.now_us - begin_us > SETTLE_US
            problems = self.checks.unfinished(is_exhaustive=is_late)
            if problems and self.world.now_us - begin_us >= RELEASE_IDLE_AFTER_US:
                free_idle_addresses(self.simulation)
        self.checks.check_final_state()
        return self.world.now_us - begin_us

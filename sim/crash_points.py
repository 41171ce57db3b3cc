"""Exhaustive crash testing: one simulation scenario for every point at which a host can crash between two effects.

An effect is an I/O operation, such as a disk write or a message, with which an agent responds to an event. Ordering
guarantees break when an agent crashes between two effects of one event, and each event has only a few such points. A
small scenario can therefore be run once per point, instead of relying on a random seed to hit it:

    for case in crash_points(scenario, host):
        assert not play(case).violation

The points range from the host's first event to the end of faults.
"""

import heapq
from collections.abc import Iterator
from dataclasses import replace

from core.effects import Effect
from core.events import Event
from core.replica import Replica
from core.types import Instant
from sim.actions import CrashBetweenEffects, HostIndex, Start
from sim.run import Run
from sim.scenario import Scenario, Step
from sim.world.names import peer_name

DOWN_MS = 400
"""The maximum downtime: long enough for the peers to proceed without the host, but not for them to time out."""


def crash_points(scenario: Scenario, host: HostIndex) -> Iterator[Scenario]:
    """Yield one scenario per crash point of a host, as an agent crash and as a power failure.

    Runs the scenario once.
    """
    late = _begun_by_step(scenario, host)
    for spared, count in enumerate(effect_counts(late, host)):
        for gap in range(count + 1):
            for power in (False, True):
                doom = Step(0, CrashBetweenEffects(host, gap, power, spared))
                restarts = [Step(at_ms, Start(host)) for at_ms in range(DOWN_MS, scenario.until_ms, DOWN_MS)]
                steps = heapq.merge([doom, *late.steps], restarts, key=lambda step: step.at_ms)
                what = "power failure" if power else "crash"
                title = f"{what} of {scenario.hosts[host].nickname} after {gap} effects of its event {spared}"
                yield replace(late, steps=tuple(steps), title=title)


def effect_counts(scenario: Scenario, host: HostIndex) -> tuple[int, ...]:
    """Return the number of effects of each event on a host that has effects, in order, up to the end of faults."""
    counts: list[int] = []

    class Counted(Replica):
        def apply(self, event: Event, at: Instant) -> list[Effect]:
            effects = super().apply(event, at)
            if effects and self.facts.me.peer == peer_name(host):
                counts.append(len(effects))
            return effects

    Run(scenario, Counted).until(scenario.until_ms)
    return tuple(counts)


def _begun_by_step(scenario: Scenario, host: HostIndex) -> Scenario:
    """Make the host's start an explicit first step, so that a crash can be scheduled before it."""
    hosts = tuple(replace(spec, starts=spec.starts and index != host) for index, spec in enumerate(scenario.hosts))
    start = (Step(0, Start(host)),) if scenario.hosts[host].starts else ()
    return replace(scenario, hosts=hosts, steps=(*start, *scenario.steps))

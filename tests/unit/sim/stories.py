"""Small simulations that several tests share. Each runs only once."""

from collections.abc import Iterator
from dataclasses import replace
from functools import cache

from sim.actions import (
    AllocateAddresses,
    Attach,
    CrashBetweenEffects,
    CutPower,
    Detach,
    FillDisk,
    FreeDiskSpace,
    Heal,
    HostIndex,
    Kill,
    ReleaseAddresses,
    Split,
    Start,
    StepClock,
)
from sim.report.recorder import record_run
from sim.report.run_log import RunLog
from sim.scenario import HostSpec, Scenario, Step

A, B, C = HostIndex(0), HostIndex(1), HostIndex(2)
HOSTS = (HostSpec("ash"), HostSpec("birch", (A,)), HostSpec("cedar", (A, B)))
PARTITIONED = Scenario(
    seed="3",
    hosts=HOSTS,
    universe="10.32.0.0/24",
    ring="seed",
    until_ms=6_000,
    steps=(
        Step(500, Attach(A, "web")),
        Step(900, AllocateAddresses(B, tuple(f"name{number}" for number in range(40)))),
        Step(2_000, Split((C,))),
        Step(2_300, Attach(C, "cache")),
        Step(2_400, Detach(A, "web")),
        Step(2_500, CutPower(B)),
        Step(3_500, Start(B)),
        Step(4_800, Heal()),
    ),
    title="Two hosts go on <while> a third & last one is cut off",
)


def _mixed_fault_steps() -> Iterator[Step]:
    """Yield partitions, crashes between effects, power failures, full disks and bursts of allocations."""
    for number in range(2):
        at_ms = 1_000 + 2_500 * number
        first, second, third = (HostIndex((number + offset) % 5) for offset in (0, 1, 3))
        names = tuple(f"n{number}-{count}" for count in range(40))
        yield Step(at_ms, AllocateAddresses(first, names))
        yield Step(at_ms + 300, Split((first, second)))
        yield Step(at_ms + 320, Attach(third, f"c{number}"))
        yield Step(at_ms + 400, ReleaseAddresses(first, names))
        yield Step(at_ms + 800, FillDisk(second))
        yield Step(at_ms + 820, AllocateAddresses(second, (f"refused{number}",)))
        yield Step(at_ms + 1_000, CrashBetweenEffects(third, 1, number % 2 == 0))
        yield Step(at_ms + 1_010, AllocateAddresses(third, (f"lost{number}",)))
        yield Step(at_ms + 1_400, FreeDiskSpace(second))
        yield Step(at_ms + 1_600, CutPower(second))
        yield Step(at_ms + 1_700, Start(third))
        yield Step(at_ms + 2_000, Start(second))
        yield Step(at_ms + 2_300, Heal())


def _long_steps() -> Iterator[Step]:
    """Yield more steps than a timeline can show."""
    for number in range(72):
        at_ms, host = 500 + 350 * number, HostIndex(number % 3)
        yield Step(at_ms, AllocateAddresses(host, (f"n{number}",)) if number % 2 else Attach(host, f"c{number}"))
        yield Step(at_ms + 175, Kill(host) if number % 20 == 0 else StepClock(host, 1_000))
        yield Step(at_ms + 260, Start(host))


MIXED_FAULTS = replace(
    PARTITIONED,
    hosts=tuple(HostSpec(f"h{index}", tuple(map(HostIndex, range(index)))) for index in range(5)),
    until_ms=6_000,
    steps=tuple(_mixed_fault_steps()),
    title="",
)
LONG = replace(PARTITIONED, until_ms=26_000, steps=tuple(_long_steps()), title="")


@cache
def partition_log() -> RunLog:
    """Return the log of a run with three hosts, a partition, a power failure and a burst of allocations."""
    return record_run(PARTITIONED)


@cache
def mixed_faults_log() -> RunLog:
    """Return the log of a run with five hosts and many kinds of faults."""
    return record_run(MIXED_FAULTS)


@cache
def long_log() -> RunLog:
    """Return the log of a long run with hundreds of steps."""
    return record_run(LONG)

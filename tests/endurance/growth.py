"""Decides from a run's samples whether every figure is level. These functions are pure.

The first quarter of a run is its warm-up. Of the rest, the median of the last third is compared with that of the first.
"""

import statistics
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from tests.endurance.activity import Kind

WARM_UP_SHARE = 0.25


@dataclass(frozen=True, slots=True)
class Usage:
    """What one process holds, and its CPU time so far."""

    memory_mb: float
    descriptors: int
    threads: int
    cpu_s: float


@dataclass(frozen=True, slots=True)
class Sample:
    """The state at one time. Counts and CPU times are totals since the start."""

    minute: float
    processes: Mapping[str, Usage]
    counts: Mapping[Kind, int]
    cpu_s: Mapping[Kind, float]


@dataclass(frozen=True, slots=True)
class Quantity:
    """Something that may grow by a share of its first value, plus a constant."""

    name: str
    share: float
    constant: float


MEMORY = Quantity("memory, MB", 0.1, 2)
DESCRIPTORS = Quantity("descriptors", 0, 8)
THREADS = Quantity("threads", 0, 4)
"""Thread pools add their workers only when they need them."""
CPU = Quantity("CPU time per request, in loopback connections", 0.5, 0)
"""The unit is measured at the same time, so that other load on the machine cancels out."""
QUANTITIES = (MEMORY, DESCRIPTORS, THREADS, CPU)


@dataclass(frozen=True, slots=True)
class Series:
    """One quantity of one subject, by minute."""

    quantity: Quantity
    subject: str
    points: Sequence[tuple[float, float]]

    @property
    def first(self) -> float:
        return self._median_of_third(0)

    @property
    def last(self) -> float:
        return self._median_of_third(2)

    @property
    def bound(self) -> float:
        """The highest acceptable value of `last`."""
        return self.first * (1 + self.quantity.share) + self.quantity.constant

    @property
    def is_level(self) -> bool:
        return self.last <= self.bound

    def _median_of_third(self, third: int) -> float:
        values = [value for minute, value in self.points if minute >= WARM_UP_SHARE * self.points[-1][0]]
        return statistics.median(values[third * len(values) // 3 : (third + 1) * len(values) // 3])


def series_of(samples: Sequence[Sample]) -> Iterator[Series]:
    """Yield all figures that must be level."""
    for name in samples[0].processes:
        usages = [(sample.minute, sample.processes[name]) for sample in samples]
        yield Series(MEMORY, name, [(minute, usage.memory_mb) for minute, usage in usages])
        yield Series(DESCRIPTORS, name, [(minute, usage.descriptors) for minute, usage in usages])
        yield Series(THREADS, name, [(minute, usage.threads) for minute, usage in usages])
    costs = [(after.minute, cost) for before, after in pairwise(samples) if (cost := _costs(before, after))]
    yield Series(CPU, "all processes", [(minute, processes) for minute, (processes, _) in costs])
    yield Series(CPU, "clients and kernel", [(minute, clients) for minute, (_, clients) in costs])


def _costs(before: Sample, after: Sample) -> tuple[float, float] | None:
    """Return the CPU time of weavenet's processes per request, and that of a connection; None during a stall."""
    counts = {kind: after.counts[kind] - before.counts[kind] for kind in Kind}
    if not (counts[Kind.REFERENCE] and counts[Kind.CONNECTION]):
        return None
    unit_s, connection_s = (
        (after.cpu_s[kind] - before.cpu_s[kind]) / counts[kind] for kind in (Kind.REFERENCE, Kind.CONNECTION)
    )
    processes_s = sum(usage.cpu_s - before.processes[name].cpu_s for name, usage in after.processes.items())
    return processes_s / (counts[Kind.CONNECTION] + counts[Kind.LOOKUP]) / unit_s, connection_s / unit_s

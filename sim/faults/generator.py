"""The shared support code for generating random user requests and faults (actions) during a simulation.

A generator is a function that looks at the current state of the simulation and yields actions. Its `GeneratorContext`
provides that state, a random number generator, and a `Schedule` for follow-up actions, such as the end of a fault.
`injection` schedules the generators of faults, `workload` those of user requests, and `sim.run` processes the schedule.
"""

import heapq
import random
from collections import Counter
from collections.abc import Callable, Iterator

from sim.action import Action, HostIndex
from sim.simulation import Simulation
from sim.world.host import Host

PAUSE_MS = (500, 6_000)
"""Interval between two faults of the same kind."""
REPAIR_MS = ((1_000, 20_000), (30_000, 120_000))
"""Duration of a transient fault: either brief, or longer than any timeout."""
DOWN_MS = (50, 15_000)
"""Downtime of a crashed host."""

Choice = Callable[[], Iterator[Action]]
"""A deferred decision, which yields actions based on the state at the time when it is called."""


class Schedule:
    """A queue of choices, ordered by time and then by insertion."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, Choice]] = []
        self._planned = 0
        self.serials: Counter[str] = Counter()
        """The last serial number of each kind. All generators share them, so that no name is used twice."""
        self.earliest_ms = 0
        """Choices that are scheduled from now on run no earlier than this."""

    def plan(self, at_ms: int, choice: Choice) -> None:
        """Schedule a choice."""
        self._planned += 1
        heapq.heappush(self._heap, (max(at_ms, self.earliest_ms), self._planned, choice))

    def every(self, first_ms: int, span_ms: tuple[int, int], entropy: random.Random, choice: Choice) -> None:
        """Schedule a choice repeatedly, at random intervals."""
        at_ms = max(first_ms, self.earliest_ms) + entropy.randint(*span_ms)

        def decide() -> Iterator[Action]:
            self.every(at_ms, span_ms, entropy, choice)
            yield from choice()

        self.plan(at_ms, decide)

    def clear(self) -> None:
        """Cancel all choices."""
        self._heap.clear()

    def next_ms(self) -> int | None:
        """Return the time of the next choice."""
        return self._heap[0][0] if self._heap else None

    def take(self) -> Iterator[Action]:
        """Run the next choice. Its actions are yielded lazily, so each sees the effects of the previous ones."""
        _, _, choice = heapq.heappop(self._heap)
        yield from choice()


class GeneratorContext:
    """The simulation, schedule and random number generator that generators use."""

    def __init__(self, simulation: Simulation, schedule: Schedule, entropy: random.Random) -> None:
        self.simulation = simulation
        self.schedule = schedule
        self.entropy = entropy

    def host(self) -> Host | None:
        """Draw a host whose agent is running, or return None if there is none."""
        up = self.simulation.up()
        return self.entropy.choice(up) if up else None

    def pair(self) -> Iterator[tuple[HostIndex, HostIndex]]:
        """Yield one random pair of hosts, or nothing if there are fewer than two."""
        count = len(self.simulation.world.hosts)
        if count > 1:
            source, target = self.entropy.sample(range(count), 2)
            yield HostIndex(source), HostIndex(target)

    def user(self, host: Host, *, is_attached: bool) -> str:
        """Draw the name of a user on a host that has no pending request; empty if there is none."""
        users = self.simulation.idle_users(host, is_attached=is_attached)
        return self.entropy.choice(users).name if users else ""

    def later(self, span_ms: tuple[int, int], choice: Choice) -> None:
        """Schedule a choice after a random delay."""
        now_ms = self.simulation.world.now_us // 1000
        self.schedule.plan(now_ms + self.entropy.randint(*span_ms), choice)

    def end_later(self, action: Action) -> None:
        """Schedule the action that ends a transient fault."""
        self.later(self.entropy.choice(REPAIR_MS), lambda: iter((action,)))

    def count(self, kind: str) -> int:
        """Return how many numbers `next` has issued for a kind."""
        return self.schedule.serials[kind]

    def next(self, kind: str) -> int:
        """Return the next serial number for a kind, starting at 1."""
        self.schedule.serials[kind] += 1
        return self.count(kind)


Generator = Callable[[GeneratorContext], Iterator[Action]]
"""Yields the actions for the current moment."""

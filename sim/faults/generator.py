"""What all generators of actions need: a schedule, one stream of randomness, and a look at the simulation.

A generator is a function that yields actions when it is asked, in the light of how things stand at that moment.
`injection` asks those of faults, `workload` those of users. What a generator wants to happen later goes into the
schedule, which `sim.run` works through.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable, Iterator

from sim.action import Action, HostIndex
from sim.simulation import Simulation
from sim.world.host import Host

PAUSE_MS = (500, 6_000)
"""Between two faults of one kind."""
REPAIR_MS = ((1_000, 20_000), (30_000, 120_000))
"""How long a fault that ends by itself lasts: a hiccup, or more than any time-out."""
DOWN_MS = (50, 15_000)
"""How long a host stays down."""

Choice = Callable[[], Iterator[Action]]
"""Decides, from how things stand at that moment, what is to be done."""


class Schedule:
    """Choices in the order of their times; of one time, in the order of planning."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, Choice]] = []
        self._planned = 0

    def plan(self, at_ms: int, choice: Choice) -> None:
        """Let something be decided at a time."""
        self._planned += 1
        heapq.heappush(self._heap, (at_ms, self._planned, choice))

    def every(self, first_ms: int, span_ms: tuple[int, int], entropy: random.Random, choice: Choice) -> None:
        """Let something be decided again and again, with a drawn pause between."""
        at_ms = first_ms + entropy.randint(*span_ms)

        def decide() -> Iterator[Action]:
            self.every(at_ms, span_ms, entropy, choice)
            yield from choice()

        self.plan(at_ms, decide)

    def next_ms(self) -> int | None:
        """Return when something is to be decided next."""
        return self._heap[0][0] if self._heap else None

    def take(self) -> Iterator[Action]:
        """Decide what is next, one action after the other, each in the light of those before it."""
        _, _, choice = heapq.heappop(self._heap)
        yield from choice()


class GeneratorContext:
    """What a generator sees, and what it draws from."""

    def __init__(self, simulation: Simulation, schedule: Schedule, entropy: random.Random) -> None:
        self.simulation = simulation
        self.schedule = schedule
        self.entropy = entropy
        self._numbers: dict[str, int] = {}

    def host(self) -> Host | None:
        """Draw a host whose agent runs; None when there is none."""
        up = self.simulation.up()
        return self.entropy.choice(up) if up else None

    def pair(self) -> Iterator[tuple[HostIndex, HostIndex]]:
        """Draw two hosts; none when there are not so many."""
        count = len(self.simulation.world.hosts)
        if count > 1:
            source, target = self.entropy.sample(range(count), 2)
            yield HostIndex(source), HostIndex(target)

    def user(self, host: Host, *, is_attached: bool) -> str:
        """Draw a user of a host that waits for nothing: a container, or a name with an address; empty if none is."""
        users = self.simulation.idle_users(host, is_attached=is_attached)
        return self.entropy.choice(users).name if users else ""

    def later(self, span_ms: tuple[int, int], choice: Choice) -> None:
        """Let something be decided after a while."""
        now_ms = self.simulation.world.now_us // 1000
        self.schedule.plan(now_ms + self.entropy.randint(*span_ms), choice)

    def end_later(self, action: Action) -> None:
        """Let a fault end by itself: with this action, after a while."""
        self.later(self.entropy.choice(REPAIR_MS), lambda: iter((action,)))

    def count(self, kind: str) -> int:
        """Return how many things of a kind were made."""
        return self._numbers.get(kind, 0)

    def next(self, kind: str) -> int:
        """Number a new thing of a kind, from 1 on."""
        self._numbers[kind] = self.count(kind) + 1
        return self._numbers[kind]


Generator = Callable[[GeneratorContext], Iterator[Action]]
"""Yields what is to be done, whenever it is asked."""

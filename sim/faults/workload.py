"""The workload: what the users of all hosts do, at random times, on random hosts, and in which mix.

All requests are legal, as those of sane users are: a container is detached only when attached, and nobody frees what
another holds. `sim.run` makes a `Workload` for runs that a seed decides.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from functools import partial

from sim.action import Action
from sim.faults import addresses, containers, operators, policies, services
from sim.faults.generator import GeneratorContext, Schedule
from sim.simulation import Simulation
from sim.world.host import Host

PAUSE_MS = (20, 5_000)
TAKEOVER_PAUSE_MS = (200, 15_000)
SLOW_PROFILES = ("takeover", "ephemeral", "autoscaling")
"""Their runs are long, so users do less."""
RUSH_MS = (100, 6_000)
MOVE_MS = (500, 20_000)
"""Between two moves of an address to a container that is on the network already."""

UserGenerator = Callable[[GeneratorContext, Host], Iterator[Action]]
"""Yields what a user of a host does."""


class Workload:
    """Chooses what the users of all hosts do."""

    def __init__(self, simulation: Simulation, schedule: Schedule, seed: str, profile: str = "all") -> None:
        entropy = random.Random(f"{seed}/workload")
        self._context = context = GeneratorContext(simulation, schedule, entropy)
        has_kernels = simulation.scenario.kernels
        kinds: tuple[tuple[int, UserGenerator], ...] = (
            (4, addresses.taken),
            (4 if has_kernels else 0, containers.attached),
            (2, containers.detached),
            (2, addresses.given_back),
            (2, containers.ended),
            (2 if has_kernels else 0, containers.added_names),
            (1 if has_kernels else 0, containers.removed_names),
            (1, addresses.repeated_claims),
            (0 if simulation.scenario.plenty else 1, addresses.claimed),
            (0 if profile in SLOW_PROFILES else 1, addresses.bursts),
        )
        if profile in ("edge", "services"):
            kinds += ((6, operators.exposed), (3, operators.hidden))
        if profile == "services":
            kinds += ((8, services.exported), (4, services.bound), (2, services.removed), (4, services.silenced))
        if profile == "policy":
            kinds += ((6, policies.applied), (2, policies.removed), (6, policies.labelled))
        self._kinds = [kind for weight, kind in kinds for _ in range(weight * entropy.randint(0, 3))]
        if profile == "agreement":
            schedule.every(0, RUSH_MS, entropy, partial(addresses.concurrent_allocations, context))
        schedule.every(0, TAKEOVER_PAUSE_MS if profile in SLOW_PROFILES else PAUSE_MS, entropy, self._choose)
        if has_kernels:
            # With randomness of its own: all else that a seed chooses stays as it is.
            moves = GeneratorContext(simulation, schedule, random.Random(f"{seed}/moves"))
            schedule.every(0, MOVE_MS, moves.entropy, partial(containers.moves, moves))

    def _choose(self) -> Iterator[Action]:
        up, entropy = self._context.simulation.up(), self._context.entropy
        if up and self._kinds:
            yield from entropy.choice(self._kinds)(self._context, entropy.choice(up))

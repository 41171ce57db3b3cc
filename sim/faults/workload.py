"""The simulator's workload generator: a random mix of user requests, at random times and on random hosts.

All requests are valid: a container is detached only while it is attached, and users release only their own addresses.
`sim.run` creates a `Workload` for each run that is generated from a random seed.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from functools import partial

from sim.action import Action
from sim.faults import addresses, containers, docker_plugin, operators, policies, readiness, services, subnets
from sim.faults.generator import GeneratorContext, Schedule
from sim.generate import base_profile
from sim.simulation import Simulation
from sim.world.host import Host

PAUSE_MS = (20, 5_000)
TAKEOVER_PAUSE_MS = (200, 15_000)
SLOW_PROFILES = ("takeover", "ephemeral", "autoscaling", "ageing", "lock", "home")
"""These profiles have long runs, so their request rate is lower."""
RUSH_MS = (100, 6_000)
MOVE_MS = (500, 20_000)
"""Interval between moves of an address to an already attached container."""
PLUGIN_MS, SLOW_PLUGIN_MS = (200, 12_000), (1_000, 50_000)
"""Interval between starts and exits of containers on a Docker network."""
NETWORKS_MS, LONG_RUN_MS = (500, 20_000), 300_000
"""The same on named networks, and the duration of a run from which the slower rate applies."""
SUBNET_MS = (1_000, 15_000)
"""Interval between allocations in subnets of the range."""
SUBNET_PROFILES = ("all", "edge", "services", "policy")
"""In these profiles, every owner of addresses returns in the end."""
STATE_MS = (100, 4_000)
"""Interval between changes of the states of Docker containers."""

UserGenerator = Callable[[GeneratorContext, Host], Iterator[Action]]
"""Yields the actions of a user on a host."""


class Workload:
    """Schedules the requests of all users."""

    def __init__(self, simulation: Simulation, schedule: Schedule, seed: str, profile: str = "all") -> None:
        if profile == "networks":
            named = GeneratorContext(simulation, schedule, random.Random(f"{seed}/named"))
            pause_ms = NETWORKS_MS if simulation.scenario.until_ms < LONG_RUN_MS else SLOW_PLUGIN_MS
            schedule.every(0, pause_ms, named.entropy, partial(docker_plugin.network_changes, named))
        profile = base_profile(seed, profile)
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
            # A separate random number generator keeps the seed's other choices unchanged.
            moves = GeneratorContext(simulation, schedule, random.Random(f"{seed}/moves"))
            schedule.every(0, MOVE_MS, moves.entropy, partial(containers.moves, moves))
        plugin = GeneratorContext(simulation, schedule, random.Random(f"{seed}/plugin"))
        pause_ms = SLOW_PLUGIN_MS if profile in SLOW_PROFILES else PLUGIN_MS
        schedule.every(0, pause_ms, plugin.entropy, partial(docker_plugin.changes, plugin))
        nested = GeneratorContext(simulation, schedule, random.Random(f"{seed}/subnets"))
        if profile in SUBNET_PROFILES and nested.entropy.random() < 0.5:
            schedule.every(0, SUBNET_MS, nested.entropy, partial(subnets.allocations, nested))
        if profile == "services":
            states = GeneratorContext(simulation, schedule, random.Random(f"{seed}/states"))
            schedule.every(0, STATE_MS, states.entropy, partial(readiness.changes, states))

    def _choose(self) -> Iterator[Action]:
        up, entropy = self._context.simulation.up(), self._context.entropy
        if up and self._kinds:
            yield from entropy.choice(self._kinds)(self._context, entropy.choice(up))

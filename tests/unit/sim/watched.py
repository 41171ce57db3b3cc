"""A simulation harness that records the events that each host receives, and the effects that it produces."""

import random
from collections.abc import Sequence

from core.effects import Effect
from core.events import Event
from sim.actions import Action, HostIndex
from sim.faults.generator import Generator, GeneratorContext, Schedule
from sim.run import SNAPSHOT_MS, Run
from sim.scenario import HostSpec, Scenario
from sim.world.host import Host

A, B, C = HostIndex(0), HostIndex(1), HostIndex(2)
ONE = (HostSpec("a"),)
TWO = (HostSpec("a"), HostSpec("b", (A,)))
THREE = (HostSpec("a"), HostSpec("b", (A,)), HostSpec("c", (A, B)))
FOREVER_MS = 3_600_000


class SimulatedNetwork:
    """A simulated network, by default of two connected hosts, in which only the test performs actions."""

    def __init__(self, hosts: tuple[HostSpec, ...] = TWO, **fields: object) -> None:
        settings = {"seed": "1", "universe": "10.32.0.0/24", "ring": "seed", "until_ms": FOREVER_MS, **fields}
        self.run = Run(Scenario(hosts=hosts, **settings))  # type: ignore[arg-type]  # tests may set any field
        # A test's actions are no steps, so the run would take them for a quiet period.
        self.run.quiet_snapshot_every_ms = SNAPSHOT_MS
        self.world, self.simulation = self.run.world, self.run.simulation
        self.history: list[tuple[int, int, Event, tuple[Effect, ...]]] = []
        """The virtual time in milliseconds, the host, the event, and the resulting effects."""
        checks_applied = self.run.checks.applied

        def applied(host: Host, event: Event, effects: Sequence[Effect]) -> None:
            self.history.append((self.now_ms, host.index, event, tuple(effects)))
            checks_applied(host, event, effects)

        self.run.checks.applied = applied  # type: ignore[method-assign]
        self.wait(1_000)

    @property
    def now_ms(self) -> int:
        return self.world.now_us // 1000

    def wait(self, for_ms: int) -> None:
        self.run.until(self.now_ms + for_ms)

    def perform(self, *actions: Action) -> list[bool]:
        return [self.simulation.apply(action) for action in actions]

    def events[E](self, host: int, kind: type[E]) -> list[E]:
        """Return the events of the given type that a host has received."""
        return [event for _, index, event, _ in self.history if index == host and isinstance(event, kind)]

    def clear_history(self) -> None:
        self.history.clear()

    def links(self, host: int) -> int:
        """Return how many neighbours a host has a session with."""
        replica = self.world.hosts[host].replica
        return 0 if replica is None else len(replica.mesh.sessions.links)  # type: ignore[attr-defined]

    def are_equal(self) -> bool:
        """Return whether all running hosts hold the same facts."""
        roots = {host.replica.store.digest.root for host in self.world.hosts if host.replica is not None}
        return len(roots) == 1

    def settle(self) -> None:
        """Clear all faults and wait for the network to converge. Raises: Violation."""
        self.run._settle()


def generated_actions(generator: Generator, hosts: tuple[HostSpec, ...] = THREE, **fields: object) -> list[Action]:
    """Run a fault generator repeatedly, with the follow-up actions that it schedules, and return those applied."""
    network = SimulatedNetwork(hosts, **fields)
    schedule, entropy = Schedule(), random.Random(5)
    context = GeneratorContext(network.simulation, schedule, entropy)
    schedule.every(network.now_ms, (500, 2_000), entropy, lambda: generator(context))
    applied_actions: list[Action] = []
    while network.now_ms < 60_000:
        network.wait((schedule.next_ms() or 0) - network.now_ms)
        applied_actions += [action for action in schedule.take() if network.simulation.apply(action)]
    return applied_actions

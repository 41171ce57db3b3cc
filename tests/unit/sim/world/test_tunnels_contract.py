"""Compares the detection times that the simulator assumes with those of the real probes, in virtual time.

The simulator sends no probes, so its results hold only while the real failure detector is no slower than its constants.
"""

import random
from dataclasses import dataclass, field
from functools import cache
from statistics import median

import pytest

from core.events import PathDown
from core.kernel.objects import FASTDP, SLEEVE, STREAM
from sim.actions import ImpairLink
from sim.world.tunnels import DOWN_US, IDLE_DOWN_US, LATE_US, UP_US
from tests.unit.datapath.sleeve.neighbour_pair import Passes, World
from tests.unit.sim.watched import A, B, SimulatedNetwork

SEEDS = range(6)
STEP_MS = 25
LIMIT_MS = 30_000
LOSS_MS = 15_000
TOLERANCE_MS = 600
"""About two probe intervals: the simulator draws its delays, and real ones depend on when the last probe arrived."""
CASES = [(FASTDP, 0), (FASTDP, 10), (FASTDP, 30), (SLEEVE, 0), (SLEEVE, 10), (SLEEVE, 30), (STREAM, 0)]
"""A transport and its loss in per cent. TCP hides loss from the probes of a stream."""


@dataclass
class Delays:
    """The times that each end took to report a change, in microseconds."""

    new: list[int] = field(default_factory=list)
    failure: list[int] = field(default_factory=list)
    recovery: list[int] = field(default_factory=list)
    idle_failure: list[int] = field(default_factory=list)


def delays_until(world: World, transport: str, passes: Passes, *, is_up: bool) -> list[int]:
    begin_ms, delays = world.now_ms, dict[int, int]()
    world.ends[0].stream_requests.clear()
    while len(delays) < len(world.ends):
        assert world.now_ms - begin_ms < LIMIT_MS, "the change was never reported"
        world.run(STEP_MS, passes)
        if transport == STREAM and is_up and world.ends[0].stream_requests and world.ends[0].me.stream is None:
            world.connect_stream()
        for number, end in enumerate(world.ends):
            if (path := end.path(transport)) is not None and path.is_up == is_up:
                delays.setdefault(number, (world.now_ms - begin_ms) * 1000)
    return list(delays.values())


@cache
def measure(transport: str, loss_percent: int) -> Delays:
    """Bring a transport up, block it, restore it, and block it again while it is idle."""
    delays, entropy = Delays(), random.Random(1)

    def works(_sender: int, by: str, _size: int) -> bool:
        return transport in (FASTDP, by) and entropy.randrange(100) >= loss_percent

    def is_blocked(sender: int, by: str, size: int) -> bool:
        return by != transport and works(sender, by, size)

    for _ in SEEDS:
        world = World()
        delays.new += delays_until(world, transport, works, is_up=True)
        world.run(entropy.randrange(2_000, 3_000), works)
        delays.failure += delays_until(world, transport, is_blocked, is_up=False)
        world.run(entropy.randrange(45_000), is_blocked)
        delays.recovery += delays_until(world, transport, works, is_up=True)
        for _ in range(2):
            world.go_idle(works)
        world.run(entropy.randrange(5_000), works)
        delays.idle_failure += delays_until(world, transport, lambda *_: False, is_up=False)
    return delays


@pytest.mark.parametrize(("transport", "loss_percent"), CASES)
def test_failure_is_detected_in_the_simulated_time(transport: str, loss_percent: int) -> None:
    delays, (lowest_us, highest_us) = measure(transport, loss_percent), DOWN_US[transport]
    assert max(delays.failure) <= highest_us
    # Probes that were lost just before a failure make it seem to have begun earlier.
    assert (median if loss_percent else min)(delays.failure) >= lowest_us
    assert max(delays.idle_failure) <= max(highest_us, IDLE_DOWN_US[1])


@pytest.mark.parametrize(("transport", "loss_percent"), CASES)
def test_transport_comes_up_in_the_simulated_time(transport: str, loss_percent: int) -> None:
    delays, (lowest_us, highest_us) = measure(transport, loss_percent), UP_US[transport]
    assert max(delays.new) <= highest_us
    assert max(delays.recovery) <= highest_us + (0 if transport == STREAM else LATE_US[1])
    if transport != STREAM and not loss_percent:
        assert lowest_us <= median(delays.recovery) <= highest_us


@pytest.mark.parametrize("transport", [FASTDP, SLEEVE])
@pytest.mark.parametrize("loss_percents", [(30, 30), (100, 0), (100, 100)], ids=str)
def test_simulated_agents_see_loss_as_real_ones_do(transport: str, loss_percents: tuple[int, int]) -> None:
    simulated_ms = simulated_failovers_ms(transport, loss_percents)
    assert len(simulated_ms) == (2 if 100 in loss_percents else 0)
    assert simulated_ms == pytest.approx(real_failovers_ms(transport, loss_percents), abs=TOLERANCE_MS)


def real_failovers_ms(transport: str, loss_percents: tuple[int, int]) -> dict[int, int]:
    """Return how long after the start of the loss each end reports a transport as down, if it does."""
    world, entropy = World(), random.Random(1)

    def passes(sender: int, by: str, _size: int) -> bool:
        return by == transport and entropy.randrange(100) >= loss_percents[sender]

    world.run(10_000, lambda _, by, __: by == transport)
    failovers_ms: dict[int, int] = {}
    for elapsed_ms in range(STEP_MS, LOSS_MS, STEP_MS):
        world.run(STEP_MS, passes)
        for end in (A, B):
            if world.why(end, transport):
                failovers_ms.setdefault(end, elapsed_ms)
    return failovers_ms


def simulated_failovers_ms(transport: str, loss_percents: tuple[int, int]) -> dict[int, int]:
    """Return the same for two simulated hosts."""
    network = SimulatedNetwork(kernels=True)
    network.wait(10_000)
    network.clear_history()
    begin_ms = network.now_ms
    network.perform(ImpairLink(A, B, loss_percents[A], 0, 0), ImpairLink(B, A, loss_percents[B], 0, 0))
    network.wait(LOSS_MS)
    return {
        host: at_ms - begin_ms
        for at_ms, host, event, _ in network.history
        if isinstance(event, PathDown) and event.transport == transport
    }

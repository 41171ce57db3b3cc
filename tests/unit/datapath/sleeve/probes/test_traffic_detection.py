"""Tests detecting which neighbours have active traffic, using the packet counters of a fake kernel."""

import pytest

from datapath.sleeve.control import SetTunnel
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.probes.traffic_detection import BROADCAST, BROADCASTS_MIN, LOOK_MS, STEADY_LOOKS, STEADY_MS, Usage
from tests.unit.datapath.sleeve.neighbour_pair import FakeKernel
from tests.unit.datapath.sleeve.sleeve_pair import SECRET


class World:
    def __init__(self) -> None:
        self.kernel = FakeKernel()
        self.usage = Usage(self.kernel)
        self.now_ms = 1_000_000
        self.neighbours = {number: self.neighbour(number) for number in (1, 2)}

    def neighbour(self, number: int) -> Neighbour:
        config = SetTunnel(
            f"p{number}", f"{number:016x}", True, number, "198.18.0.1", 6783, False, True, 1376, 1, 0, 0, 0
        )
        return Neighbour(config, SECRET, "127.0.0.1", 6783, self.now_ms)

    def run(self, duration_ms: int) -> list[int]:
        """Advance the clock, and return the neighbours that count as in use."""
        for _ in range(duration_ms // LOOK_MS):
            self.now_ms += LOOK_MS
            self.usage.look(self.neighbours, self.now_ms)
        return [number for number, neighbour in self.neighbours.items() if neighbour.is_used]


@pytest.fixture
def world() -> World:
    world = World()
    assert world.run(2 * LOOK_MS) == []
    return world


@pytest.mark.parametrize("neighbour", [1, 2])
def test_first_frame_marks_a_path_as_used_at_the_next_check(world: World, neighbour: int) -> None:
    world.kernel.send(neighbour)
    assert world.run(LOOK_MS) == [neighbour]
    assert world.run(LOOK_MS) == []


def test_recurring_traffic_keeps_a_path_marked_as_used_for_a_hold_time(world: World) -> None:
    for _ in range(STEADY_LOOKS - 1):
        world.kernel.send(1)
        assert world.run(2 * LOOK_MS) == []
        world.run(LOOK_MS)
    world.kernel.send(1)
    assert world.run(STEADY_MS) == [1]
    assert world.run(LOOK_MS) == []


def test_only_frequent_broadcasts_put_all_paths_in_use(world: World) -> None:
    for _ in range(2 * STEADY_LOOKS):
        world.kernel.send(BROADCAST, BROADCASTS_MIN - 1)
        assert world.run(LOOK_MS) == []
    world.kernel.send(BROADCAST, BROADCASTS_MIN)
    assert world.run(LOOK_MS) == [1, 2]


def test_every_path_counts_as_used_while_the_counters_cannot_be_read(world: World) -> None:
    world.kernel.is_broken = True
    assert world.run(LOOK_MS) == [1, 2]
    world.kernel.is_broken = False
    assert world.run(LOOK_MS) == []


def test_the_path_to_a_new_neighbour_is_used_from_its_first_frame(world: World) -> None:
    world.neighbours[3] = world.neighbour(3)
    assert world.run(LOOK_MS) == []
    world.kernel.send(3)
    assert world.run(LOOK_MS) == [3]

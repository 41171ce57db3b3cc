"""Which neighbours count as used, with the counters of a fake kernel."""

from __future__ import annotations

import pytest

from datapath.probes.usage import FIND_MS, LOOK_MS, STEADY_LOOKS, STEADY_MS, Usage
from datapath.sleeve.control import SetTunnel
from datapath.sleeve.neighbour import Neighbour
from tests.unit.datapath.sleeve.sleeve_pair import SECRET

FAR = 30
"""A destination that a neighbour relays to."""


class FakeKernel:
    """Counters of a host with the neighbours 1 and 2; what is for `FAR` goes by way of 2."""

    def __init__(self) -> None:
        self.hops = {1: 1, 2: 2, FAR: 2}
        self.sent = dict.fromkeys(self.hops, 0)
        self.is_broken = False

    def next_hops(self) -> dict[int, int]:
        if self.is_broken:
            raise PermissionError
        return dict(self.hops)

    def sent_to_each(self) -> dict[int, int]:
        return dict(self.sent)

    def send(self, destination: int) -> None:
        self.sent[destination] += 1


class World:
    def __init__(self) -> None:
        self.kernel = FakeKernel()
        self.usage = Usage(self.kernel)
        self.now_ms = 1_000_000
        self.neighbours = {number: self.neighbour(number) for number in (1, 2)}

    def neighbour(self, number: int) -> Neighbour:
        told = SetTunnel(
            f"p{number}", f"{number:016x}", True, number, "198.18.0.1", 6783, False, True, 1376, 1, 0, 0, 0
        )
        return Neighbour(told, SECRET, "127.0.0.1", 6783, self.now_ms)

    def run(self, duration_ms: int) -> list[int]:
        """Let time pass; return the neighbours that frames go to."""
        for _ in range(duration_ms // LOOK_MS):
            self.now_ms += LOOK_MS
            self.usage.look(self.neighbours, self.now_ms)
        return [number for number, neighbour in self.neighbours.items() if neighbour.is_used]


@pytest.fixture
def world() -> World:
    made = World()
    assert made.run(2 * LOOK_MS) == []
    return made


@pytest.mark.parametrize(("destination", "neighbour"), [(1, 1), (2, 2), (FAR, 2)])
def test_the_first_frame_is_noticed_at_the_next_check(world: World, destination: int, neighbour: int) -> None:
    world.kernel.send(destination)
    assert world.run(LOOK_MS) == [neighbour]
    assert world.run(LOOK_MS) == []


def test_frames_that_come_again_and_again_are_expected_to_go_on(world: World) -> None:
    for _ in range(STEADY_LOOKS - 1):
        world.kernel.send(1)
        assert world.run(2 * LOOK_MS) == []
        world.run(LOOK_MS)
    world.kernel.send(1)
    assert world.run(STEADY_MS) == [1]
    assert world.run(LOOK_MS) == []


def test_a_new_route_is_known_soon(world: World) -> None:
    world.kernel.hops[FAR] = 1
    world.run(FIND_MS + 1_000)
    world.kernel.send(FAR)
    assert world.run(LOOK_MS) == [1]


def test_every_path_counts_as_used_while_the_counters_cannot_be_read(world: World) -> None:
    world.kernel.is_broken = True
    assert world.run(FIND_MS + 1_000) == [1, 2]
    world.kernel.is_broken = False
    assert world.run(FIND_MS + 1_000) == []


def test_the_path_to_a_new_neighbour_counts_as_used_until_its_route_is_known(world: World) -> None:
    world.neighbours[3] = world.neighbour(3)
    assert world.run(LOOK_MS) == [3]
    world.kernel.hops[3], world.kernel.sent[3] = 3, 0
    assert world.run(FIND_MS + 1_000) == []

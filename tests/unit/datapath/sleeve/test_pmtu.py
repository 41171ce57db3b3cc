"""Tests path MTU discovery on paths that change, lose packets or report wrong sizes."""

import random

import pytest

from datapath.sleeve.encoder import CAPACITY_MIN
from datapath.sleeve.pmtu import PathMtu


class Path:
    def __init__(self, mtu: int, first: int = 1500, loss: float = 0.0, delay_ms: int = 20) -> None:
        self.mtu, self.loss, self.delay_ms = mtu, loss, delay_ms
        self.now_ms = 0
        self.rng = random.Random(1)
        self.search = PathMtu(0)
        self.search.limit(first - 28, 0)
        self.sent: list[int] = []
        self.has_large_frames = True
        self.settled_sizes: set[int] = set()
        """The sizes that containers may have been told."""
        self._acks: list[tuple[int, int]] = []

    def run(self, duration_ms: int) -> int:
        end = self.now_ms + duration_ms
        while self.now_ms < end:
            self.now_ms += 10
            if self.now_ms % 500 == 0:
                self.search.record_traffic(self.now_ms, has_large_frames=self.has_large_frames)
            size = self.search.tick(self.now_ms)
            if size is not None:
                self.sent.append(size)
                if size + 28 <= self.mtu and self.rng.random() >= self.loss and self.rng.random() >= self.loss:
                    self._acks.append((self.now_ms + self.delay_ms, size))
            for due_ms, acked in [ack for ack in self._acks if ack[0] <= self.now_ms]:
                self._acks.remove((due_ms, acked))
                self.search.acked(acked, self.now_ms)
            if self.search.is_settled(self.now_ms):
                self.settled_sizes.add(self.search.size)
        return self.search.size


@pytest.mark.parametrize("mtu", [576, 700, 1000, 1280, 1400, 1452, 1492, 1500, 8980, 9000, 65_535])
def test_search_finds_the_path_mtu_within_ten_seconds(mtu: int) -> None:
    path = Path(mtu, first=max(1500, mtu + 100))
    assert path.run(10_000) == max(CAPACITY_MIN, min(65_504, (mtu - 28) & ~7))


def test_local_link_mtu_is_probed_first() -> None:
    path = Path(1500)
    assert path.run(100) == 1472
    assert path.sent == [1472]


def test_mtu_decrease_is_detected_within_six_seconds_and_increase_within_a_minute() -> None:
    path = Path(1500)
    path.run(20_000)
    path.mtu = 700
    assert path.run(6_000) <= 672
    assert path.run(6_000) == 672
    path.mtu = 1500
    assert path.run(60_000) == 1472


def test_path_mtu_is_found_on_a_high_latency_path() -> None:
    path = Path(1000, delay_ms=600)
    assert path.run(90_000) == 968


@pytest.mark.parametrize("round_trip_ms", [20, 700, 1_200, 2_000, 3_500])
@pytest.mark.parametrize("mtu", [576, 1280, 1420, 1452, 1492, 1500])
def test_only_the_final_size_is_ever_settled(mtu: int, round_trip_ms: int) -> None:
    path = Path(mtu, delay_ms=round_trip_ms)
    path.run(70_000)
    assert path.settled_sizes == {(mtu - 28) & ~7}


def test_no_size_is_settled_before_the_kernel_has_reported_a_limit() -> None:
    assert not PathMtu(0).is_settled(0)


def test_no_interim_size_is_settled_when_the_path_changes() -> None:
    path = Path(1500, delay_ms=1_200)
    for path.mtu in (1500, 1400, 1452, 1500):
        path.run(60_000)
    assert path.settled_sizes == {1472, 1368, 1424}


def test_an_old_result_is_checked_before_it_counts_as_settled_again() -> None:
    path = Path(1400)
    path.has_large_frames = False
    path.run(100_000)
    path.mtu, path.has_large_frames, path.settled_sizes = 1500, True, set()
    path.run(1_000)
    assert path.settled_sizes == {1472}


@pytest.mark.parametrize("mtu", [1500, 1428])
def test_small_frames_cause_one_probe_a_minute(mtu: int) -> None:
    path = Path(mtu)
    path.has_large_frames = False
    path.run(20_000)
    path.sent.clear()
    path.run(300_000)
    assert 4 <= len(path.sent) <= 5


def test_random_loss_lowers_the_path_mtu_estimate_only_briefly() -> None:
    path = Path(1500, loss=0.3)
    sizes = [path.run(1_000) for _ in range(1_800)]
    assert sizes.count(1472) > 1_700


def test_lower_local_link_mtu_takes_effect_immediately() -> None:
    path = Path(1500)
    path.run(5_000)
    path.search.limit(1372, path.now_ms)
    assert path.search.size == 1368


def test_largest_size_is_probed_first_after_an_outage() -> None:
    path = Path(1500)
    path.run(5_000)
    path.mtu = 0
    assert path.run(10_000) == CAPACITY_MIN
    path.mtu = 1500
    path.search.resume(path.now_ms)
    path.sent.clear()
    assert path.run(100) == 1472
    assert path.sent == [1472]


def test_acknowledgements_of_impossible_sizes_are_ignored() -> None:
    search = PathMtu(0)
    search.limit(1472, 0)
    for size in (0, 7, 543, 1001, 1480, 65_535):
        search.acked(size, 0)
    assert search.size == CAPACITY_MIN

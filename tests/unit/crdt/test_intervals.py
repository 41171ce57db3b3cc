"""Tests the boundaries of the interval map. `tests/laws/test_crdt_laws.py` compares it with a model."""

from crdt.intervals import IntervalMap


def test_greater_value_splits_a_run_and_a_lower_one_only_fills_gaps() -> None:
    intervals: IntervalMap[int] = IntervalMap()
    intervals.assign(10, 20, 2)
    intervals.assign(12, 14, 3)
    intervals.assign(5, 25, 1)
    assert list(intervals.items()) == [(5, 10, 1), (10, 12, 2), (12, 14, 3), (14, 20, 2), (20, 25, 1)]


def test_filling_a_gap_merges_both_neighbours_into_one_half_open_run() -> None:
    intervals: IntervalMap[str] = IntervalMap()
    for lo, hi in ((0, 4), (8, 12), (4, 8)):
        intervals.assign(lo, hi, "a")
    assert list(intervals.items()) == [(0, 12, "a")]
    assert [intervals.at(point) for point in (-1, 0, 11, 12)] == [None, "a", "a", None]
    assert list(intervals.overlapping(10, 99)) == [(10, 12, "a")]
    assert list(intervals.overlapping(12, 99)) == []

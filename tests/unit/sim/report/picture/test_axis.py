"""Tests the time axis of a simulation timeline: ordering, scale, collapsed idle periods, and wrapping into rows."""

import random
from itertools import pairwise

import pytest

from sim.report.picture.axis import BREAK, BREAK_MAX, TICK_SIZE, Axis, Room, axes, duration_text, moment_text
from sim.report.picture.svg import text_width

LEFT, WIDTH = 100.0, 1_000.0
MS, SECOND = 1_000, 1_000_000


def axes_for(*moments: int, rooms: tuple[Room, ...] = ()) -> tuple[Axis, ...]:
    return axes(sorted(dict.fromkeys(moments)), rooms, LEFT, WIDTH)


def bursty_times(seed: int, count: int) -> list[int]:
    """Return random event times like those of a run: bursts, separated by long idle periods."""
    entropy, at_us, times = random.Random(seed), 0, []
    for _ in range(count):
        at_us += entropy.choice((1, 200, 5 * MS, 30 * MS, 400 * MS, 3 * SECOND, 40 * SECOND))
        times.append(at_us)
    return times


@pytest.mark.parametrize("seed", range(12))
def test_axes_cover_the_whole_run_once_in_order_and_fit_the_width(seed: int) -> None:
    moments = bursty_times(seed, 150)
    rows = axes_for(*moments)
    assert rows[0].begin_us == moments[0]
    assert rows[-1].end_us == moments[-1]
    for axis, following in pairwise(rows):
        assert axis.end_us == following.begin_us
    for axis in rows:
        assert axis.left == LEFT
        assert axis.right <= LEFT + WIDTH + 0.01
        for span, after in pairwise(axis.spans):
            assert (span.end_us, span.right) == (after.begin_us, after.left)
            assert span.is_break != after.is_break or not span.is_break
    for at_us in moments:
        assert sum(axis.owns(at_us) for axis in rows) == 1
        [axis] = [axis for axis in rows if axis.owns(at_us)]
        assert any(span.begin_us <= at_us <= span.end_us for span in axis.scenes), "no event lies in an axis break"


@pytest.mark.parametrize("seed", range(4))
def test_x_position_increases_with_time(seed: int) -> None:
    moments = bursty_times(seed, 60)
    for axis in axes_for(*moments):
        positions = [axis.x(at_us) for at_us in moments if axis.owns(at_us)]
        assert positions == sorted(positions)
        assert all(axis.left <= position <= axis.right for position in positions)


def test_busy_periods_share_one_scale_and_axis_breaks_one_width() -> None:
    [axis] = axes_for(0, 50 * MS, 100 * MS, 10 * SECOND, 10 * SECOND + 50 * MS, 60 * SECOND)
    first, second, _ = axis.scenes
    assert (first.right - first.left) == pytest.approx(2 * (second.right - second.left))
    assert [span.right - span.left for span in axis.spans if span.is_break] == [pytest.approx(BREAK)] * 2


def test_short_run_has_no_axis_breaks_and_fills_over_half_the_width() -> None:
    [axis] = axes_for(*range(0, 200 * MS, 10 * MS))
    assert not any(span.is_break for span in axis.spans)
    assert axis.right - axis.left > WIDTH / 2


def test_axis_wraps_into_rows_only_if_the_run_does_not_fit_on_one() -> None:
    assert len(axes_for(*range(0, 2_400 * MS, 20 * MS))) == 1
    assert len(axes_for(*range(0, 3_400 * MS, 20 * MS))) == 3


def test_axis_breaks_widen_to_make_room_for_captions() -> None:
    moments = (0, 20 * SECOND, 40 * SECOND)
    rooms = tuple(Room(at_us, 0, 90.0) for at_us in moments)
    [axis] = axes_for(*moments, rooms=rooms)
    positions = [axis.x(at_us) for at_us in moments]
    assert all(later - earlier >= 90 for earlier, later in pairwise(positions))
    wide = tuple(Room(at_us, 0, 500.0) for at_us in moments)
    [axis] = axes_for(*moments, rooms=wide)
    assert max(span.right - span.left for span in axis.spans if span.is_break) == pytest.approx(BREAK_MAX)
    [axis] = axes_for(*moments, rooms=(Room(0, 0, 90.0), Room(20 * SECOND, 1, 90.0)))
    assert max(span.right - span.left for span in axis.spans if span.is_break) == pytest.approx(BREAK), (
        "captions in different lanes do not widen a break"
    )


def test_events_next_to_an_axis_break_lie_on_the_edges_of_their_busy_periods() -> None:
    [axis] = axes_for(0, 50 * MS, 9 * SECOND)
    assert axis.x(50 * MS) == axis.scenes[0].right
    assert axis.x(9 * SECOND) == axis.scenes[1].left


@pytest.mark.parametrize("seed", range(6))
def test_tick_labels_never_overlap_and_every_row_has_one(seed: int) -> None:
    for axis in axes_for(*bursty_times(seed, 150)):
        edges = [
            (tick.x - text_width(tick.text, TICK_SIZE) / 2, tick.x + text_width(tick.text, TICK_SIZE) / 2)
            for tick in axis.ticks()
        ]
        assert edges
        assert all(right < left for (_, right), (left, _) in pairwise(edges))
        for tick in axis.breaks():
            assert text_width(tick.text, TICK_SIZE) < BREAK


def test_ticks_are_placed_at_round_times() -> None:
    [axis] = axes_for(*range(0, 900 * MS, 20 * MS))
    assert {"0 s", "0.2 s", "0.4 s"} <= {tick.text for tick in axis.ticks()}


def test_times_and_durations_are_formatted_without_needless_digits() -> None:
    assert [moment_text(at_us) for at_us in (0, 2_300_000, 12_345_999, 60 * SECOND)] == [
        "0 s",
        "2.3 s",
        "12.346 s",
        "60 s",
    ]
    assert [duration_text(us) for us in (120, 180_400, 2_440_000)] == ["0.1 ms", "180 ms", "2.4 s"]

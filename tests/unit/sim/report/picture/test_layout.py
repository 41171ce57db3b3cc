"""Tests that the captions of a simulation timeline never overlap each other or each other's leader lines."""

import random

import pytest

from sim.report.picture.axis import Room, axes
from sim.report.picture.drawing_model import NETWORK, Flag
from sim.report.picture.layout import GAP, WIDTH_MAX, placed, width_of
from sim.report.picture.svg import text_width

RIGHT = 700.0


def flag(at_us: int, text: str, style: str = "use", lane: int = 0) -> Flag:
    return Flag(at_us, lane, text, style, (text,))


@pytest.mark.parametrize("seed", range(20))
def test_captions_overlap_neither_each_other_nor_leader_lines(seed: int) -> None:
    entropy = random.Random(seed)
    times = sorted(entropy.randrange(800_000) for _ in range(40))
    [axis] = axes([0, *dict.fromkeys(times), 800_000], (), 50.0, 600.0)
    texts = ("a", "kill", "attach c17", "give back c2, c3 and 38 more", "W" * 30)
    captions = placed([flag(at_us, entropy.choice(texts)) for at_us in times], axis, RIGHT)
    assert captions
    for caption in captions:
        assert caption.x + caption.width <= RIGHT + 0.01
        for other in captions:
            if other is caption:
                continue
            if caption.row == other.row:
                assert (
                    caption.x + caption.width + GAP <= other.x + 0.01 or other.x + other.width + GAP <= caption.x + 0.01
                )
            if caption.row > other.row:
                assert not other.x < caption.x < other.x + other.width, "a leader line passes behind a lower caption"


def test_captions_fit_in_one_row_if_the_axis_reserved_space_for_them() -> None:
    flags = [flag(at_us, "take c17") for at_us in range(0, 200_000_000, 2_300_000)]
    rooms = [Room(caption.at_us, 0, width_of(caption) + GAP) for caption in flags]
    for axis in axes([caption.at_us for caption in flags], rooms, 50.0, 900.0):
        captions = placed([caption for caption in flags if axis.owns(caption.at_us)], axis, 1_100.0)
        assert [caption.row for caption in captions] == [0] * len(captions)


def test_captions_at_one_position_merge_and_take_the_most_severe_style() -> None:
    [axis] = axes([0, 1, 500_000], (), 50.0, 600.0)
    [caption] = placed([flag(0, "a"), flag(0, "kill", "fault"), flag(1, "a"), flag(1, "b")], axis, RIGHT)
    assert caption.flag.text == "a, kill +1"
    assert caption.flag.style == "fault"
    assert caption.flag.title == ("a", "kill", "a", "b")


def test_verdict_caption_is_never_merged_with_others() -> None:
    [axis] = axes([0, 500_000], (), 50.0, 600.0)
    captions = placed([flag(0, "a"), flag(0, "I2 violated", "broken")], axis, RIGHT)
    assert [(caption.text, caption.flag.style) for caption in captions] == [("a", "use"), ("I2 violated", "broken")]


def test_long_captions_are_truncated_with_a_higher_limit_in_the_network_lane() -> None:
    long = "split " + " ".join(f"host{number}" for number in range(9))
    assert width_of(flag(0, long)) == WIDTH_MAX
    assert width_of(flag(0, long, lane=NETWORK)) > WIDTH_MAX
    [axis] = axes([0, 500_000], (), 50.0, 600.0)
    [caption] = placed([flag(0, long)], axis, RIGHT)
    assert caption.text.endswith("…")
    assert text_width(caption.text, 11) < WIDTH_MAX

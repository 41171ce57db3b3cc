"""Where things lie in a strip of a picture: a lane per host, the network on top, the axis below; and captions.

Captions stand beside their moments like flags on poles of different height, so that none covers another or its pole.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from sim.report.picture.axis import Axis
from sim.report.picture.drawing_model import NETWORK, Flag, LaneInterval
from sim.report.picture.svg import ROUNDING, fitted, text_width

SIZE = 11.0
"""Of the letters."""
ROW = 21.0
"""From one row of flags to the next."""
HEIGHT = 17.0
PADDING = 6.0
"""Between text and edge."""
GAP = 5.0
"""Between two flags of a row."""
WIDTH_MAX = 150.0
"""Of a host's flag; the network's name many hosts, and stand alone."""
NETWORK_WIDTH_MAX = 300.0
NEAR = 5.0
"""Flags of one lane no further apart are one flag."""
JOINED_MAX = 2
"""Captions that are spelled out on one flag."""

ENDS = ("kept", "broken")
"""The end of a run has a flag of its own."""
LOUDNESS = ("quiet", "use", "repair", "warning", "fault", "refusal", *ENDS)
"""Of several captions on one flag the loudest decides how it looks."""


@dataclass(frozen=True, slots=True)
class Placed:
    """A flag that has a place."""

    flag: Flag
    x: float
    """Where its pole stands, which is its left edge."""
    row: int
    """0 is nearest to the lane."""
    width: float
    """From its left to its right edge."""
    text: str
    """What it says, cut short if need be."""


def width_of(flag: Flag) -> float:
    """Return how wide a flag is that has room."""
    most = NETWORK_WIDTH_MAX if flag.lane == NETWORK else WIDTH_MAX
    return min(most, text_width(flag.text, SIZE) + 2 * PADDING)


def placed(flags: Sequence[Flag], axis: Axis, right: float) -> tuple[Placed, ...]:
    """Place the flags of one lane, none of them beyond `right`; they ascend in time.

    From right to left each takes the lowest row above all flags that begin where it reaches, so that its own pole, at
    its left edge, has nobody's flag before it.
    """
    result: list[Placed] = []
    for flag, x in reversed(_joined(flags, axis)):
        width = min(width_of(flag), right - x)
        row = 1 + max((other.row for other in result if other.x < x + width + GAP - ROUNDING), default=-1)
        result.append(Placed(flag, x, row, width, fitted(flag.text, SIZE, width - 2 * PADDING)))
    return tuple(reversed(result))


def _joined(flags: Sequence[Flag], axis: Axis) -> list[tuple[Flag, float]]:
    """Make one of flags at the same place; the loudest decides how it looks."""
    groups: list[tuple[list[Flag], float]] = []
    for flag in flags:
        x = axis.x(flag.at_us)
        if groups and x - groups[-1][1] <= NEAR and flag.style not in ENDS:
            groups[-1][0].append(flag)
        else:
            groups.append(([flag], x))
    return [(_one(group), x) for group, x in groups]


def _one(group: Sequence[Flag]) -> Flag:
    if len(group) == 1:
        return group[0]
    texts = tuple(dict.fromkeys(flag.text for flag in group))
    more = f" +{len(texts) - JOINED_MAX}" if len(texts) > JOINED_MAX else ""
    return replace(
        group[0],
        text=", ".join(texts[:JOINED_MAX]) + more,
        style=max((flag.style for flag in group), key=LOUDNESS.index),
        title=tuple(line for flag in group for line in flag.title),
    )


POLE = 15.0
"""From a lane to its lowest flag."""
HEADROOM = 20.0
"""From the top of a block to its lane, without flags."""
KERNEL = 28.0
"""From a lane to the lane of its kernel."""
FOOTROOM = 22.0
"""From the lane of a kernel to the foot of its block."""
BETWEEN = 12.0
"""From one block to the next."""
MARGIN = 8.0
"""From the top of a block to its flags."""
EDGE = 2.0
"""Air above the first flag, so that its edge is not cut off."""
AXIS = 36.0
"""From the last block to the foot of a strip."""


@dataclass(frozen=True, slots=True)
class Lane:
    """A lane that has a place."""

    index: int
    """Number of its host, or `NETWORK`."""
    top: float
    y: float
    """Where the lane itself runs."""
    bottom: float
    flags: tuple[Placed, ...]
    """What stands on it."""

    @property
    def kernel(self) -> float:
        """Return where the lane of its kernel runs."""
        return self.y + KERNEL

    def flag_top(self, flag: Placed) -> float:
        """Return where a flag begins."""
        return self.y - POLE - HEIGHT - flag.row * ROW


@dataclass(frozen=True, slots=True)
class Strip:
    """A strip whose parts have places."""

    axis: Axis
    network: Lane
    """The lane on top."""
    hosts: tuple[Lane, ...]
    """The lanes of the hosts, by number."""

    @property
    def foot(self) -> float:
        """Return where the last block ends."""
        return self.hosts[-1].bottom

    @property
    def height(self) -> float:
        """Return how high it is."""
        return self.foot + AXIS

    def lane(self, index: int) -> Lane:
        """Return the lane of a host, or of the network."""
        return self.network if index == NETWORK else self.hosts[index]


def strip_of(
    axis: Axis, flags: Sequence[Flag], cuts: Sequence[LaneInterval], *, host_count: int, right: float
) -> Strip:
    """Lay out one strip whose flags end at `right`."""
    by_lane: dict[int, list[Flag]] = {}
    for flag in flags:
        if axis.owns(flag.at_us):
            by_lane.setdefault(flag.lane, []).append(flag)
    has_network = NETWORK in by_lane or any(axis.shows(cut.begin_us, cut.end_us) for cut in cuts)
    network = _network(axis, by_lane, right) if has_network else Lane(NETWORK, 0.0, 0.0, 0.0, ())
    top = network.bottom
    hosts: list[Lane] = []
    for index in range(host_count):
        lane = _host(index, top, placed(by_lane.get(index, ()), axis, right))
        hosts.append(lane)
        top = lane.bottom + BETWEEN
    return Strip(axis, network, tuple(hosts))


def _network(axis: Axis, by_lane: Mapping[int, Sequence[Flag]], right: float) -> Lane:
    flags = placed(by_lane.get(NETWORK, ()), axis, right)
    y = EDGE + _flags_height(flags) + POLE
    return Lane(NETWORK, 0.0, y, y + BETWEEN + 5.0, flags)


def _host(index: int, top: float, flags: tuple[Placed, ...]) -> Lane:
    y = top + (MARGIN + _flags_height(flags) + POLE if flags else HEADROOM)
    return Lane(index, top, y, y + KERNEL + FOOTROOM, flags)


def _flags_height(flags: Sequence[Placed]) -> float:
    rows = max((flag.row for flag in flags), default=-1) + 1
    return rows * ROW - (ROW - HEIGHT) if rows else 0.0

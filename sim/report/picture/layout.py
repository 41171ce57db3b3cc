"""Lays out one row (strip) of a simulation's event diagram: a network lane, one lane per host, the axis and captions.

Captions are drawn as flags on poles of different heights, so that no flag covers another flag or its pole.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from sim.report.picture.axis import Axis
from sim.report.picture.drawing_model import NETWORK, Flag, LaneInterval
from sim.report.picture.svg import ROUNDING, fitted, text_width

SIZE = 11.0
"""The font size."""
ROW = 21.0
"""The distance between two rows of flags."""
HEIGHT = 17.0
PADDING = 6.0
"""The padding around a flag's text."""
GAP = 5.0
"""The gap between two flags in a row."""
WIDTH_MAX = 150.0
"""The maximum width of a host's flag. Those on the network lane name many hosts, so they may be wider."""
NETWORK_WIDTH_MAX = 300.0
NEAR = 5.0
"""Flags on one lane within this distance are merged."""
JOINED_MAX = 2
"""Number of captions that a merged flag shows in full."""

ENDS = ("kept", "broken")
"""The styles of the final flag, which is never merged."""
LOUDNESS = ("quiet", "use", "repair", "warning", "fault", "refusal", *ENDS)
"""Styles in ascending priority. A merged flag takes the highest."""


@dataclass(frozen=True, slots=True)
class Placed:
    """A flag with its position."""

    flag: Flag
    x: float
    """The x coordinate of its pole, which is its left edge."""
    row: int
    """Row 0 is nearest to the lane."""
    width: float
    text: str
    """Its text, truncated if necessary."""


def width_of(flag: Flag) -> float:
    """Return the width of a flag that has enough space."""
    most = NETWORK_WIDTH_MAX if flag.lane == NETWORK else WIDTH_MAX
    return min(most, text_width(flag.text, SIZE) + 2 * PADDING)


def placed(flags: Sequence[Flag], axis: Axis, right: float) -> tuple[Placed, ...]:
    """Position the chronologically ordered flags of one lane, so that none extends beyond `right`.

    From right to left, each flag takes the lowest row above all flags that start within its width, so no flag covers a
    pole.
    """
    result: list[Placed] = []
    for flag, x in reversed(_joined(flags, axis)):
        width = min(width_of(flag), right - x)
        row = 1 + max((other.row for other in result if other.x < x + width + GAP - ROUNDING), default=-1)
        result.append(Placed(flag, x, row, width, fitted(flag.text, SIZE, width - 2 * PADDING)))
    return tuple(reversed(result))


def _joined(flags: Sequence[Flag], axis: Axis) -> list[tuple[Flag, float]]:
    """Merge flags that have almost the same position."""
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
"""The distance from a lane to its lowest flag."""
HEADROOM = 20.0
"""The distance from the top of a block to its lane, if it has no flags."""
KERNEL = 28.0
"""The distance from a lane to its kernel lane."""
FOOTROOM = 22.0
"""The distance from a kernel lane to the bottom of its block."""
BETWEEN = 12.0
"""The gap between two blocks."""
MARGIN = 8.0
"""The distance from the top of a block to its flags."""
EDGE = 2.0
"""A margin above the topmost flag, so that its border is not clipped."""
AXIS = 36.0
"""The distance from the last block to the bottom of a strip."""


@dataclass(frozen=True, slots=True)
class Lane:
    """A lane with its position."""

    index: int
    """The index of its host, or `NETWORK`."""
    top: float
    y: float
    """The y coordinate of the lane's line."""
    bottom: float
    flags: tuple[Placed, ...]

    @property
    def kernel(self) -> float:
        """Return the y coordinate of the kernel lane."""
        return self.y + KERNEL

    def flag_top(self, flag: Placed) -> float:
        """Return the y coordinate of the top of a flag."""
        return self.y - POLE - HEIGHT - flag.row * ROW


@dataclass(frozen=True, slots=True)
class Strip:
    """A strip after layout."""

    axis: Axis
    network: Lane
    """The top lane."""
    hosts: tuple[Lane, ...]
    """Indexed by host."""

    @property
    def foot(self) -> float:
        """Return the y coordinate of the bottom of the last block."""
        return self.hosts[-1].bottom

    @property
    def height(self) -> float:
        """Return the total height."""
        return self.foot + AXIS

    def lane(self, index: int) -> Lane:
        """Return the lane of a host, or of the network."""
        return self.network if index == NETWORK else self.hosts[index]


def strip_of(
    axis: Axis, flags: Sequence[Flag], cuts: Sequence[LaneInterval], *, host_count: int, right: float
) -> Strip:
    """Lay out one strip. No flag extends beyond `right`."""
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

"""Draws the messages between hosts as arrows in a simulation's SVG event diagram.

Messages in quick succession share one arrow, and the arrow of a lost message ends short of its destination.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass

from sim.report.grouping import MessageGroup
from sim.report.picture import svg
from sim.report.picture.axis import duration_text, moment_text
from sim.report.picture.drawing_model import DrawingModel
from sim.report.picture.layout import HEIGHT, Strip
from sim.report.picture.svg import text_width
from sim.report.run_log import DeliveryStatus

HEAD = 5.5
"""Length of an arrowhead."""
CLEAR = 2.5
"""Gap between the end of an arrow and the centre of its lane."""
STUB_X = 11.0
STUB_Y = 8.0
"""Size of the stub for a lost or delayed message."""
AWAY = 20.0
"""Length of the arrow for a message that is still in flight at the end of the run."""
COUNT_SIZE = 10.0
COUNT_HEIGHT = 14.0
COUNT_AT = (0.5, 0.4, 0.6, 0.3, 0.7, 0.2, 0.8)
"""Candidate positions for the count on a bundle, as fractions of its length, best first."""


@dataclass(frozen=True, slots=True)
class Box:
    """An occupied rectangle."""

    left: float
    top: float
    width: float
    height: float

    def touches(self, other: Box) -> bool:
        """Return whether two boxes overlap."""
        return (
            self.left < other.left + other.width
            and other.left < self.left + self.width
            and self.top < other.top + other.height
            and other.top < self.top + self.height
        )


def flag_boxes(strip: Strip) -> list[Box]:
    """Return the rectangles that flags occupy."""
    return [
        Box(flag.x, lane.flag_top(flag), flag.width, HEIGHT)
        for lane in (strip.network, *strip.hosts)
        for flag in lane.flags
    ]


def messages(strip: Strip, model: DrawingModel, taken: list[Box]) -> Iterator[str]:
    """Draw all messages of a strip. Counts avoid the boxes in `taken`, and are added to them."""
    for flight in model.flights:
        if strip.axis.shows(flight.first.at_us, flight.last.done_us):
            shape = "".join(_shape(strip, flight, taken))
            if shape:
                yield svg.titled(shape, *_title(flight, model), class_="flight")


def _shape(strip: Strip, flight: MessageGroup, taken: list[Box]) -> Iterator[str]:
    first, last = flight.first, flight.last
    axis = strip.axis
    if not (flight.has_waited or flight.is_lost):
        yield from _arrow(strip, flight, taken)
        return
    down = 1 if flight.target > flight.source else -1
    if axis.owns(first.at_us):
        x, y = axis.x(first.at_us), strip.hosts[flight.source].y + down * CLEAR
        end_x, end_y = x + STUB_X, y + down * STUB_Y
        yield svg.line(x, y, end_x, end_y, class_="waits")
        if flight.is_lost:
            yield svg.cross(end_x, end_y, 4, class_="lost")
        else:
            yield svg.disc(end_x, end_y, 3.4, class_="held")
        if len(flight.messages) > 1:
            yield from _count(len(flight.messages), ((end_x + 14, end_y),), taken)
    if first.fate is DeliveryStatus.ARRIVED and axis.owns(last.done_us):
        x, y = axis.x(last.done_us), strip.hosts[flight.target].y - down * CLEAR
        yield svg.tag("path", d=_path(x - STUB_X, y - down * STUB_Y, x, y, has_head=True), class_="waits")


def _arrow(strip: Strip, flight: MessageGroup, taken: list[Box]) -> Iterator[str]:
    axis = strip.axis
    begin_us, end_us = flight.first.at_us, max(flight.last.done_us, flight.first.at_us + 1)
    down = 1 if flight.target > flight.source else -1
    y1 = strip.hosts[flight.source].y + down * CLEAR
    y2 = strip.hosts[flight.target].y - down * CLEAR
    x1, x2 = axis.x(begin_us), axis.x(end_us)
    if flight.first.fate is DeliveryStatus.UNDER_WAY:
        if axis.owns(begin_us):
            yield svg.tag("path", d=_path(x1, y1, x1 + STUB_X, y1 + down * AWAY, has_head=True), class_="waits")
        return
    has_head = end_us <= axis.end_us
    y_from, y_to = y1, y2
    if begin_us < axis.begin_us:
        y_from = y1 + (y2 - y1) * (axis.begin_us - begin_us) / (end_us - begin_us)
    if end_us > axis.end_us:
        y_to = y1 + (y2 - y1) * (axis.end_us - begin_us) / (end_us - begin_us)
    is_bundle = len(flight.messages) > 1
    style = "bundle" if is_bundle else "arrow"
    yield svg.tag("path", d=_path(x1, y_from, x2, y_to, has_head=has_head), class_=style)
    if is_bundle:
        positions = tuple((x1 + (x2 - x1) * at, y_from + (y_to - y_from) * at) for at in COUNT_AT)
        yield from _count(len(flight.messages), positions, taken)


def _path(x1: float, y1: float, x2: float, y2: float, *, has_head: bool) -> str:
    path = f"M{svg.number(x1)} {svg.number(y1)}L{svg.number(x2)} {svg.number(y2)}"
    if not has_head:
        return path
    angle = math.atan2(y2 - y1, x2 - x1)
    ends = [
        (x2 - HEAD * math.cos(angle + turn), y2 - HEAD * math.sin(angle + turn)) for turn in (-math.pi / 7, math.pi / 7)
    ]
    (ax, ay), (bx, by) = ends
    tip = f"L{svg.number(x2)} {svg.number(y2)}L"
    return f"{path}M{svg.number(ax)} {svg.number(ay)}{tip}{svg.number(bx)} {svg.number(by)}"


def _count(count: int, positions: tuple[tuple[float, float], ...], taken: list[Box]) -> Iterator[str]:
    text = f"{count:,}"
    width = text_width(text, COUNT_SIZE, is_bold=True) + 10
    for x, y in positions:
        box = Box(x - width / 2, y - COUNT_HEIGHT / 2, width, COUNT_HEIGHT)
        if not any(box.touches(other) for other in taken):
            taken.append(box)
            yield svg.box(box.left, box.top, width, COUNT_HEIGHT, rx=COUNT_HEIGHT / 2, class_="count")
            yield svg.text(text, x=x, y=y + 3.5, class_="number centre")
            return


def _title(flight: MessageGroup, model: DrawingModel) -> Iterator[str]:
    names = model.log.names
    first, last = flight.first, flight.last
    facts = [fact for item in flight.messages for fact in model.words.facts_of(item.message)]
    count = len(flight.messages)
    what = f"{count} messages, {len(facts)} facts" if count > 1 else type(first.message).__name__
    fate = {
        DeliveryStatus.ARRIVED: f"arrived after {duration_text(last.done_us - last.at_us)}",
        DeliveryStatus.LOST: "lost",
        DeliveryStatus.UNDER_WAY: "still in flight at the end",
        DeliveryStatus.FAILED: "failed",
    }[first.fate]
    waited = ", sent while the path was down" if flight.has_waited else ""
    yield f"{names[flight.source]} → {names[flight.target]} at {moment_text(first.at_us)}: {what}, {fate}{waited}"
    yield from facts

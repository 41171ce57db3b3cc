"""Assembles a simulation's event diagram as an SVG file: selects the rows (strips) to show, and notes omissions."""

from collections.abc import Iterator
from dataclasses import dataclass

from sim.report.picture import strip as layers
from sim.report.picture import svg
from sim.report.picture.axis import Axis, Room, axes, moment_text
from sim.report.picture.drawing_model import DrawingModel, drawing_model_of
from sim.report.picture.layout import GAP, Strip, strip_of, width_of
from sim.report.picture.legend import legend
from sim.report.picture.messages import flag_boxes, messages
from sim.report.picture.outage_band import outage_band
from sim.report.picture.style import DRAWING
from sim.report.picture.svg import text_width, wrapped
from sim.report.result_text import ResultText, number_word, result_text_of, summary
from sim.report.run_log import Performed, RunLog, Sent

WIDTH = 1280.0
GUTTER = 14.0
"""The x coordinate of the lane names."""
LEFT = (92.0, 160.0)
"""The minimum and maximum x coordinate at which the time axis starts, depending on the length of the names."""
RIGHT = 1160.0
"""The x coordinate at which the time axis ends. The space to its right is for the last flags."""
BETWEEN = 34.0
"""Vertical gap between strips."""
STRIPS_MAX = 12
"""More strips would be unreadable."""
HOSTS_MAX = 12
"""More lanes do not fit on a screen."""


class TooManyHostsError(Exception):
    """The scenario has too many hosts to be drawn."""


@dataclass(frozen=True, slots=True)
class Sheet:
    """A timeline after layout."""

    model: DrawingModel
    strips: tuple[Strip, ...]
    """In chronological order."""
    notes: tuple[str, ...]
    """Sentences that describe what is omitted."""
    interval_us: tuple[int, int]
    """The requested part of the run. The strips may cover less."""

    def band(self) -> tuple[str, float]:
        """Return the SVG elements of the band of outages, and their height."""
        return outage_band(self.model.log, self.interval_us, left=GUTTER, right=WIDTH - GUTTER)

    def strip(self, strip: Strip) -> str:
        """Return the SVG elements of one strip."""
        taken = flag_boxes(strip)
        return "".join(
            (
                *layers.ground(strip, self.model, GUTTER),
                *layers.time(strip),
                *layers.lanes(strip, self.model),
                *layers.kernels(strip, self.model),
                *messages(strip, self.model, taken),
                *layers.disks(strip, self.model),
                *layers.ends(strip, self.model),
                *layers.answers(strip, self.model),
                *layers.captions(strip),
            )
        )


def sheet_of(log: RunLog, *, from_us: int = 0, until_us: int | None = None, strips_max: int = STRIPS_MAX) -> Sheet:
    """Lay out a run, or an interval of it. Raises: TooManyHostsError."""
    count = len(log.names)
    if count > HOSTS_MAX:
        raise TooManyHostsError(f"cannot draw {count:,} hosts, the limit is {HOSTS_MAX}: use the text timeline")
    model = drawing_model_of(log)
    end_us = log.end_us if until_us is None else min(until_us, log.end_us)
    begin_us = min(from_us, end_us)
    inside = [at_us for at_us in model.moments() if begin_us < at_us < end_us]
    moments = sorted({begin_us: None, end_us: None, **dict.fromkeys(inside)})
    rooms = [Room(flag.at_us, flag.lane, width_of(flag) + GAP) for flag in model.flags if flag.at_us >= begin_us]
    names = max(text_width(name, layers.NAME_SIZE, is_bold=True) for name in log.names)
    left = min(max(LEFT[0], GUTTER + names + layers.LEDGE + 4), LEFT[1])
    all_axes = axes(moments, rooms, left, RIGHT - left)
    # Show the end of a failed run, where the violation is, and the beginning of a run that passed.
    shown = all_axes[-strips_max:] if log.report.violation else all_axes[:strips_max]
    strips = tuple(strip_of(axis, model.flags, model.cuts, host_count=count, right=WIDTH - 4.0) for axis in shown)
    part = model.between(shown[0].begin_us, shown[-1].end_us)
    return Sheet(part, strips, tuple(_notes(part, shown[0], shown[-1])), (begin_us, end_us))


def svg_file(log: RunLog, *, from_us: int = 0, until_us: int | None = None, strips_max: int = STRIPS_MAX) -> str:
    """Render a run as an SVG file, with its title and result. Raises: TooManyHostsError."""
    sheet = sheet_of(log, from_us=from_us, until_us=until_us, strips_max=strips_max)
    parts, y = _head(log)
    band, height = sheet.band()
    parts.append(svg.tag("g", band, transform=f"translate(0 {svg.number(y)})"))
    y += height + BETWEEN
    for strip in sheet.strips:
        parts.append(svg.tag("g", sheet.strip(strip), transform=f"translate(0 {svg.number(y)})"))
        y += strip.height + BETWEEN
    key, height = legend(sheet.model, sheet.strips, GUTTER, WIDTH - 2 * GUTTER)
    parts.append(svg.tag("g", key, transform=f"translate(0 {svg.number(y)})"))
    y += height + 14
    for note in sheet.notes:
        for row in wrapped(note, 11, WIDTH - 2 * GUTTER):
            parts.append(svg.text(row, x=GUTTER, y=y, class_="small"))
            y += 16
    return drawing("".join(parts), y + 8, result_text_of(log).headline, is_alone=True)


def drawing(content: str, height: float, label: str, *, is_alone: bool = False) -> str:
    """Return an `svg` element, either scaled to the width of an enclosing page or as a standalone file."""
    style = svg.tag("style", DRAWING) if is_alone else ""
    ground = svg.box(0.0, 0.0, WIDTH, height, class_="paper") if is_alone else ""
    size: dict[str, svg.Value] = {"width": WIDTH, "height": height} if is_alone else {"width": "100%"}
    return svg.tag(
        "svg",
        style + ground + content,
        xmlns="http://www.w3.org/2000/svg",
        viewBox=f"0 0 {svg.number(WIDTH)} {svg.number(height)}",
        class_="weave",
        role="img",
        aria_label=label,
        **size,
    )


def _head(log: RunLog) -> tuple[list[str], float]:
    """Return the elements for the title, summary and result, and the y coordinate below them."""
    scenario, verdict = log.report.scenario, result_text_of(log)
    parts = [svg.text(title_of(log), x=GUTTER, y=36.0, class_="title")]
    y = 60.0
    for row in wrapped(summary(scenario, log.end_us // 1000), 13, WIDTH - 2 * GUTTER):
        parts.append(svg.text(row, x=GUTTER, y=y, class_="summary"))
        y += 19
    rows = [(row, "promise strong") for row in wrapped(verdict.headline, 15, WIDTH - 4 * GUTTER)]
    rows += [(row, "promise") for row in _sentences(verdict)]
    top, height = y, 20.0 * len(rows) + 14
    style = "kept" if verdict.is_kept else "broken"
    parts.append(svg.box(GUTTER, top, WIDTH - 2 * GUTTER, height, rx=4.0, class_=f"card {style}"))
    parts.append(svg.box(GUTTER, top, 5.0, height, class_=f"verdict {style}"))
    for index, (row, name) in enumerate(rows):
        parts.append(svg.text(row, x=GUTTER + 18, y=top + 22 + 20 * index, class_=f"{name} {style}"))
    return parts, top + height + 30


def _sentences(verdict: ResultText) -> Iterator[str]:
    yield from wrapped(verdict.sentence, 13, WIDTH - 5 * GUTTER)
    if verdict.promise:
        yield from wrapped(f"Invariant: {verdict.promise}.", 13, WIDTH - 5 * GUTTER)


def title_of(log: RunLog) -> str:
    """Return the title of a run, which defaults to its seed."""
    scenario = log.report.scenario
    count = len(scenario.hosts)
    return scenario.title or f"Seed {scenario.seed}: {number_word(count)} host{'' if count == 1 else 's'}"


def _notes(model: DrawingModel, first: Axis, last: Axis) -> Iterator[str]:
    log = model.log
    begin_us, end_us = first.begin_us, last.end_us
    if begin_us > 0 or end_us < log.end_us:
        steps = [item for item in log.all(Performed) if not begin_us <= item.at_us <= end_us]
        out = f" {len(steps):,} of {len(log.all(Performed)):,} steps are not shown." if steps else ""
        yield (
            f"Showing {moment_text(begin_us)} to {moment_text(end_us)} of {moment_text(log.end_us)}."
            f"{out} Use --from and --until to select another interval."
        )
    sent = sum(1 for item in log.all(Sent) if item.at_us <= end_us and item.done_us >= begin_us)
    silent = sent - sum(len(flight.messages) for flight in model.flights)
    if silent > 0:
        yield f"{silent:,} messages without new facts (handshakes, announcements, digests) are not drawn."
    if log.left_out:
        yield f"{log.left_out:,} older messages, writes and operations exceeded the log's limit."

"""Draws the band at the top of a timeline: which hosts could not reach each other, with the faults and expectations.

Unlike the strips below it, the band has a linear time axis, so that durations can be compared.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count, groupby
from typing import NamedTuple

from sim.action import ActionCategory
from sim.report.picture import svg
from sim.report.picture.axis import moment_text
from sim.report.run_log import Outage, OutageKind, Performed, RunLog

TITLE = "Outages between hosts"
EXPLANATION = (
    "Sampled at each fault and about once a second, with one container per host. "
    "Traffic that a policy or a network forbids is not an outage. Hover for details."
)
LABELS_WIDTH = 170.0
ROW_HEIGHT = 22.0
TOP = 62.0
"""The y coordinate of the first row, below the title and the axis."""
TEXT_SIZE = 13
"""Captions are measured larger than they are drawn, so that they also fit in a wider fallback font."""
CAPTION_WIDTH_MIN = 40.0
"""A marker with less room has only its tooltip."""
TICKS_MAX = 12
ITEMS_MAX = 500
"""The limit on bars, and on the markers of a row, which keeps the page small."""
BAR_STYLES = {
    OutageKind.POWER: "off",
    OutageKind.TRAFFIC: "down",
    OutageKind.ROUTE: "down",
    OutageKind.DNS: "unresolved",
}


class _Marker(NamedTuple):
    at_us: int
    style: str
    caption: str


@dataclass(frozen=True, slots=True)
class _Scale:
    """Maps an interval of time to x coordinates."""

    begin_us: int
    end_us: int
    left: float
    right: float

    def x(self, at_us: int) -> float:
        share = (at_us - self.begin_us) / max(1, self.end_us - self.begin_us)
        return self.left + (self.right - self.left) * min(max(share, 0.0), 1.0)


def outage_band(log: RunLog, interval_us: tuple[int, int], *, left: float, right: float) -> tuple[str, float]:
    """Return the SVG elements of the band for an interval of a run, and their height."""
    scale = _Scale(*interval_us, left + LABELS_WIDTH, right - LABELS_WIDTH)
    outages = log.outages_between(*interval_us)
    rows: list[tuple[str, str]] = []
    omitted = len(outages[ITEMS_MAX:])
    for label, markers in (("Faults and repairs", _faults(log)), ("Expectations", _expectations(log))):
        if visible := [marker for marker in markers if scale.begin_us <= marker.at_us <= scale.end_us]:
            rows.append((label, "".join(_markers(visible[:ITEMS_MAX], scale, right))))
            omitted += len(visible[ITEMS_MAX:])
    for (is_dns, one, other), row in groupby(sorted(outages[:ITEMS_MAX], key=_row_of), key=_row_of):
        near, far = log.names[one], log.names[other]
        label = f"{far}'s names on {near}" if is_dns else f"{near} ↔ {far}"
        rows.append((label, "".join(_bar(outage, log.names, scale) for outage in row)))
    if not outages:
        rows.append(("All hosts", _caption("No outage was observed.", scale.left + 4)))
    if omitted:
        rows.append(("", _caption(f"{omitted:,} later items are not drawn. Use --from to see them.", scale.left + 4)))
    bottom = TOP + ROW_HEIGHT * len(rows)
    parts = [
        svg.text(TITLE, x=left, y=16.0, class_="strong"),
        svg.text(EXPLANATION, x=left, y=33.0, class_="small"),
        *_axis(scale, bottom),
    ]
    for index, (label, content) in enumerate(rows):
        heading = svg.titled(_caption(svg.fitted(label, TEXT_SIZE, LABELS_WIDTH - 10), left), label)
        parts.append(svg.tag("g", heading + content, transform=f"translate(0 {svg.number(TOP + ROW_HEIGHT * index)})"))
    return "".join(parts), bottom + 4


def _row_of(outage: Outage) -> tuple[bool, int, int]:
    return outage.kind is OutageKind.DNS, outage.one, outage.other


def _faults(log: RunLog) -> Iterator[_Marker]:
    steps = [step for step in log.all(Performed) if step.action.tone is not ActionCategory.USE]
    for step in steps:
        host = "" if step.action.place is None else f"{log.names[step.action.place]}: "
        yield _Marker(step.at_us, step.action.tone.value, host + step.action.caption(log.names))
    if steps and log.faults_end_us < log.end_us:
        yield _Marker(log.faults_end_us, "repair", "all faults end")


def _expectations(log: RunLog) -> Iterator[_Marker]:
    for checked_us, expectation, is_met in log.expectations:
        hosts = ", ".join(log.names[index] for index in expectation.hosts)
        claim = f"{'not ' if expectation.never else ''}{expectation.shows or 'empty'} ({expectation.part} on {hosts})"
        # The log rounds the time of convergence down.
        at_us = min(checked_us, log.end_us)
        yield _Marker(at_us, "repair", f"met: {claim}") if is_met else _Marker(at_us, "refusal", f"failed: {claim}")


def _markers(markers: Sequence[_Marker], scale: _Scale, right: float) -> Iterator[str]:
    """Draw one dot for each time. The last marker names it, because a failed expectation ends the run."""
    groups = [list(group) for _, group in groupby(markers, key=lambda marker: marker.at_us)]
    limits = [*(scale.x(group[0].at_us) for group in groups[1:]), right]
    for group, limit in zip(groups, limits, strict=True):
        at_us, style, caption = group[-1]
        x = scale.x(at_us)
        content = svg.disc(x, ROW_HEIGHT / 2, 5.0, class_=f"mark {style}")
        others = f" and {len(group) - 1} more" if group[1:] else ""
        room = limit - x - 16 - svg.text_width(others, TEXT_SIZE)
        if room >= CAPTION_WIDTH_MIN:
            content += _caption(svg.fitted(caption, TEXT_SIZE, room) + others, x + 8, style)
        yield svg.titled(content, moment_text(at_us), *(marker.caption for marker in group))


def _bar(outage: Outage, names: tuple[str, ...], scale: _Scale) -> str:
    left = scale.x(outage.begin_us)
    width = max(2.0, scale.x(outage.end_us) - left)
    content = svg.box(left, 2.0, width, ROW_HEIGHT - 4, rx=2.0, class_=BAR_STYLES[outage.kind])
    caption = f"{outage.kind.value}, {outage.interval_text}"
    if width >= CAPTION_WIDTH_MIN:
        content += _caption(svg.fitted(caption, TEXT_SIZE, width - 10), left + 5)
    return svg.titled(content, outage.describe(names))


def _axis(scale: _Scale, bottom: float) -> Iterator[str]:
    round_steps_us = (factor * 10**exponent for exponent in count(3) for factor in (1, 2, 5))
    step_us = next(step for step in round_steps_us if step * TICKS_MAX >= scale.end_us - scale.begin_us)
    first_us = scale.begin_us + -scale.begin_us % step_us
    for at_us in range(first_us, scale.end_us + 1, step_us):
        x = scale.x(at_us)
        yield svg.line(x, TOP - 3, x, bottom, class_="grid")
        yield svg.text(moment_text(at_us), x=x, y=TOP - 8, class_="tick")


def _caption(text: str, x: float, style: str = "") -> str:
    return svg.text(text, x=x, y=ROW_HEIGHT / 2 + 4, class_=f"caption {style}".rstrip())

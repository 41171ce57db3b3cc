"""Presents a run's figures as text and as an SVG chart."""

from collections.abc import Iterator, Sequence

from tests.endurance.activity import Kind
from tests.endurance.growth import QUANTITIES, WARM_UP_SHARE, Sample, Series

SMALL_SITE_PER_DAY = {Kind.CONNECTION: 50_000, Kind.LOOKUP: 20_000, Kind.CONTAINER: 30}
"""An assumption, with which a run's minutes are converted into days."""
LEFT, WIDTH, HEIGHT, GAP, LEGEND_WIDTH = 50, 700, 220, 60, 170
"""The geometry of one panel, in pixels."""
LEGEND_LINE = 12


def rates(last: Sample) -> Iterator[str]:
    """Yield what the run has done, and how long a small site needs for that."""
    for kind, per_day in SMALL_SITE_PER_DAY.items():
        count = last.counts[kind]
        yield f"{count:,} {kind}, {count / last.minute:,.0f} per minute: {count / per_day:.1f} days at {per_day:,}/day"


def table(series: Sequence[Series]) -> Iterator[str]:
    """Yield the growth of each figure after the warm-up."""
    for quantity in QUANTITIES:
        yield f"{quantity.name:48}{'first':>8}{'last':>8}{'growth':>8}{'bound':>8}"
        for item in (item for item in series if item.quantity is quantity):
            values = f"{item.first:8.1f}{item.last:8.1f}{item.last - item.first:+8.1f}{item.bound - item.first:+8.1f}"
            yield f"  {item.subject:46}{values}{'' if item.is_level else '  NOT LEVEL'}"


def chart(series: Sequence[Series]) -> str:
    """Return an SVG image with one panel for each quantity."""
    size = f'width="{LEFT + WIDTH + LEGEND_WIDTH}" height="{len(QUANTITIES) * (HEIGHT + GAP) + GAP}"'
    lines = [f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="11">']
    lines.append('<rect width="100%" height="100%" fill="white"/>')
    for row, quantity in enumerate(QUANTITIES):
        lines.append(f'<g transform="translate({LEFT} {GAP + row * (HEIGHT + GAP)})">')
        lines += _panel(quantity.name, [item for item in series if item.quantity is quantity])
        lines.append("</g>")
    return "\n".join((*lines, "</svg>\n"))


def _panel(title: str, series: Sequence[Series]) -> Iterator[str]:
    minutes = series[0].points[-1][0]
    top = max(value for item in series for _, value in item.points)
    yield f'<text y="-10" font-size="14">{title}</text>'
    yield f'<rect width="{WARM_UP_SHARE * WIDTH}" height="{HEIGHT}" fill="#eee"/>'
    yield f'<rect width="{WIDTH}" height="{HEIGHT}" fill="none" stroke="#888"/>'
    yield f'<text x="-5" y="10" text-anchor="end">{top:.1f}</text><text x="-12" y="{HEIGHT}">0</text>'
    yield f'<text y="{HEIGHT + 14}">warm-up</text>'
    yield f'<text x="{WIDTH}" y="{HEIGHT + 14}" text-anchor="end">{minutes:.0f} minutes</text>'
    for number, item in enumerate(series):
        colour = f"hsl({number * 360 // len(series)}, 70%, 38%)"
        points = " ".join(f"{at / minutes * WIDTH:.1f},{(1 - value / top) * HEIGHT:.1f}" for at, value in item.points)
        label = item.subject if item.is_level else f"{item.subject}: NOT LEVEL"
        yield f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="{1 if item.is_level else 3}"/>'
        yield f'<text x="{WIDTH + 8}" y="{(number + 1) * LEGEND_LINE}" fill="{colour}">{label}</text>'

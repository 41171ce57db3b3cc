"""Defines the measured quality of a link to a neighbour, and formats it for people.

The figures are local: the sleeve process derives them from its probes (`core.mesh.transports.link_meter`), and the
agent fetches them when a status is requested. They are not replicated, and no route depends on them.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LinkQuality:
    """The quality of the transport that carries traffic to one neighbour. None means unknown."""

    round_trip_us: int | None = None
    """The median of the recent round-trip times."""
    loss: float | None = None
    """The share of round trips that lost a packet in the last five minutes, from 0 to 1, as `ping` counts it."""
    is_loss_lasting: bool = False
    """The loss is high enough to slow TCP down, and is not the result of a single outage."""


def round_trip_text(quality: LinkQuality | None) -> str:
    """Format the round-trip time, as in `0.4 ms` or `23 ms`; `-` if it is unknown."""
    if quality is None or quality.round_trip_us is None:
        return "-"
    return f"{_rounded(quality.round_trip_us / 1000)} ms"


def loss_text(quality: LinkQuality | None) -> str:
    """Format the loss, as in `0%`, `0.3%` or `12%`; `-` if it is unknown."""
    if quality is None or quality.loss is None:
        return "-"
    return f"{_rounded(100 * quality.loss)}%" if quality.loss else "0%"


def _rounded(value: float) -> str:
    """Return a positive value with one decimal below 10, and never as zero."""
    return f"{max(value, 0.1):.1f}" if round(value, 1) < 10 else f"{value:.0f}"

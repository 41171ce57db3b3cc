"""Tests how the round-trip time and the loss of a link are formatted."""

import pytest

from core.health.link_quality import LinkQuality, loss_text, round_trip_text


@pytest.mark.parametrize(
    ("quality", "texts"),
    [
        (None, ("-", "-")),
        (LinkQuality(20, None), ("0.1 ms", "-")),
        (LinkQuality(440, 0.0), ("0.4 ms", "0%")),
        (LinkQuality(9_960, 0.0003), ("10 ms", "0.1%")),
        (LinkQuality(123_400, 0.123), ("123 ms", "12%")),
    ],
)
def test_figures_are_rounded_for_people(quality: LinkQuality | None, texts: tuple[str, str]) -> None:
    assert (round_trip_text(quality), loss_text(quality)) == texts

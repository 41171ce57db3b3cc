"""Tests the Python API that displays and saves simulation timelines in notebooks and scripts."""

import html
import re
from pathlib import Path
from typing import Any

import pytest

from core.replica import Replica
from sim.report.timeline import show
from sim.run import play
from tests.unit.sim.stories import PARTITIONED


def test_notebook_shows_the_html_timeline_in_an_iframe() -> None:
    timeline = show(PARTITIONED)
    markup = timeline._repr_html_()
    match = re.fullmatch(r'<iframe srcdoc="([^"]*)" width="100%" height="\d+" frameborder="0"></iframe>', markup)
    assert match is not None
    assert html.unescape(match[1]) == timeline.html
    assert timeline.html.startswith("<!DOCTYPE html>")


def test_save_selects_text_html_or_svg_by_file_extension(tmp_path: Path) -> None:
    timeline = show(PARTITIONED, from_s=1.0, until_s=2.0)
    for name, content in (("a.txt", str(timeline)), ("a.html", timeline.html), ("a.svg", timeline.svg)):
        timeline.save(tmp_path / name)
        assert (tmp_path / name).read_text("utf-8") == content
    with pytest.raises(ValueError, match=r"must end in one of \.html, \.svg, \.txt"):
        timeline.save(tmp_path / "a.png")


def test_time_range_shortens_the_timeline() -> None:
    assert len(str(show(PARTITIONED, from_s=1.0, until_s=1.01))) < len(str(show(PARTITIONED)))


def test_show_accepts_a_report_a_scenario_or_a_seed() -> None:
    report = play(PARTITIONED)
    assert str(show(report)) == str(show(PARTITIONED))
    assert show(3).story.report.scenario.seed == "3"


def test_show_accepts_a_custom_replica_factory() -> None:
    def broken(*_: object) -> Any:
        raise RuntimeError("planted")

    assert "planted" in show(PARTITIONED, make=broken).story.report.violation
    assert not show(PARTITIONED, make=Replica).story.report.violation

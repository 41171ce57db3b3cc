"""Tests the Python API that displays and saves simulation timelines in notebooks and scripts."""

from __future__ import annotations

import html
import re
from pathlib import Path
from typing import Any

import pytest

from core.replica import Replica
from sim.report.timeline import show
from sim.run import play
from tests.unit.sim.stories import PARTED


def test_notebook_shows_the_html_timeline_in_an_iframe() -> None:
    picture = show(PARTED)
    shown = picture._repr_html_()
    found = re.fullmatch(r'<iframe srcdoc="([^"]*)" width="100%" height="\d+" frameborder="0"></iframe>', shown)
    assert found is not None
    assert html.unescape(found[1]) == picture.html
    assert picture.html.startswith("<!DOCTYPE html>")


def test_save_selects_text_html_or_svg_by_file_extension(tmp_path: Path) -> None:
    picture = show(PARTED, from_s=1.0, until_s=2.0)
    for name, content in (("a.txt", str(picture)), ("a.html", picture.html), ("a.svg", picture.svg)):
        picture.save(tmp_path / name)
        assert (tmp_path / name).read_text("utf-8") == content
    with pytest.raises(ValueError, match=r"must end in one of \.html, \.svg, \.txt"):
        picture.save(tmp_path / "a.png")


def test_time_range_shortens_the_timeline() -> None:
    assert len(str(show(PARTED, from_s=1.0, until_s=1.01))) < len(str(show(PARTED)))


def test_show_accepts_a_report_a_scenario_or_a_seed() -> None:
    report = play(PARTED)
    assert str(show(report)) == str(show(PARTED))
    assert show(3).story.report.scenario.seed == "3"


def test_show_accepts_a_custom_replica_factory() -> None:
    def broken(*_: object) -> Any:
        raise RuntimeError("planted")

    assert "planted" in show(PARTED, make=broken).story.report.violation
    assert not show(PARTED, make=Replica).story.report.violation

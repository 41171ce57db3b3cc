"""Tests that the HTML timeline of a simulation is well-formed, self-contained and bounded.

`tests/sim/test_determinism.py` tests that it is reproducible.
"""

import re
from dataclasses import replace
from pathlib import Path
from xml.sax.saxutils import escape

import pytest

from sim import cli
from sim.report.picture import page
from sim.report.picture.drawing import STRIPS_MAX, svg_file
from sim.report.picture.page import SIZE_MAX_BYTES, html_page
from sim.report.recorder import record_run
from sim.report.run_log import Performed
from sim.scenario_file import dump
from tests.unit.sim.report.picture.drawings import root, strips, titles, with_class
from tests.unit.sim.report.picture.pages import ALL_LOGS, VIOLATION, LogFactory, page_of, with_violation
from tests.unit.sim.stories import HOSTS, PARTITIONED, long_log, partition_log

GOLDEN = Path(__file__).parents[1] / "golden" / "split.json"
LONG = 19
"""A run of four minutes with hundreds of steps."""
SEEDS = (8, 26, LONG)
"""Partitions of five hosts; partitions combined with mid-event crashes and power failures; and a long run."""


@ALL_LOGS
def test_html_timeline_is_well_formed_bounded_and_self_contained(make_log: LogFactory) -> None:
    text = page_of(make_log)
    assert root(text).find(".//main") is not None
    assert len(text.encode()) < 2_000_000
    assert not re.search(r"<script|<link|<img|@import|url\(|src=|href=", text)
    assert 1 <= len(strips(root(text))) <= STRIPS_MAX


def test_violation_is_described_on_the_page_and_marked_in_the_timeline() -> None:
    text = html_page(with_violation(partition_log()))
    sentence = escape(VIOLATION.partition(": ")[2])
    assert f"<p>{sentence}</p>" in text
    assert "Invariant I2 was violated at" in text
    assert "Invariant: No address is allocated to two containers" in text
    last = strips(root(text))[-1]
    assert len(list(with_class(last, "path", "broken"))) == 2, "the marker line and the leader line of its caption"
    assert sentence in svg_file(with_violation(partition_log()))


def test_passing_run_is_described_on_the_page_and_marked_in_the_timeline() -> None:
    assert "All invariants hold; converged in" in html_page(partition_log())
    [rule] = [
        path
        for path in with_class(strips(root(html_page(partition_log())))[-1], "path", "rule")
        if "kept" in path.get("class", "")
    ]
    assert rule is not None


def test_special_characters_in_titles_and_nicknames_are_escaped_or_replaced() -> None:
    text = html_page(partition_log())
    assert f"<h1>{escape(PARTITIONED.title)}</h1>" in text
    odd = record_run(
        replace(PARTITIONED, title="a\x00b\ud800c", hosts=(replace(HOSTS[0], nickname="<&\x01>"), *HOSTS[1:]), steps=())
    )
    assert root(html_page(odd)).find(".//h1").text == "a\ufffdb\ufffdc"  # type: ignore[union-attr]
    assert root(svg_file(odd)) is not None


def test_page_reports_omitted_steps_and_messages() -> None:
    log = long_log()
    text = page_of(long_log)
    shown = re.search(r"Showing 0 s to ([\d.]+) s of ([\d.]+) s\. (\d+) of (\d+) steps", text)
    assert shown is not None
    later = [item for item in log.all(Performed) if item.at_us > float(shown[1]) * 1_000_000]
    assert int(shown[3]) == pytest.approx(len(later), abs=1)
    assert "messages without new facts" in text
    assert "Showing " not in html_page(partition_log())


def test_time_range_limits_the_page_to_the_events_within_it() -> None:
    text = html_page(partition_log(), from_us=2_000_000, until_us=3_000_000)
    tooltips = "\n".join(title for strip in strips(root(text)) for title in titles(strip))
    assert "attach cache" in tooltips
    assert "attach web" not in tooltips
    assert "Showing 2 s to 3 s" in text
    routine_count = re.compile(r"([\d,]+) messages without new facts")
    counts = [int(match[1]) for match in map(routine_count.search, (text, page_of(partition_log))) if match is not None]
    assert counts[0] < counts[1]


def test_page_over_the_size_limit_shows_fewer_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    whole = page_of(long_log)
    assert len(whole.encode()) < SIZE_MAX_BYTES
    monkeypatch.setattr(page, "SIZE_MAX_BYTES", len(whole.encode()) - 1)
    less = html_page(long_log())
    assert len(strips(root(less))) == STRIPS_MAX // 2
    assert len(less.encode()) < len(whole.encode())


def test_timeline_command_writes_html_svg_or_text_as_requested(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    html, svg = tmp_path / "out.html", tmp_path / "out.svg"
    assert cli.main(["timeline", str(GOLDEN), "--html", str(html), "--svg", str(svg)]) == 0
    assert capsys.readouterr().out == ""
    assert html.read_text("utf-8").startswith("<!DOCTYPE html>")
    assert svg.read_text("utf-8").startswith("<svg")
    assert cli.main(["timeline", str(GOLDEN), "--from", "1.0", "--until", "1.01"]) == 0
    assert "attach web" in capsys.readouterr().out


def test_timeline_command_replaces_unencodable_characters(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "odd.json"
    file.write_text(dump(replace(PARTITIONED, title="a", steps=())).replace('"a"', r'"a\ud800b"'), encoding="utf-8")
    assert cli.main(["timeline", str(file)]) == 0
    assert capsys.readouterr().out.startswith("a?b\n")


def test_timeline_command_reports_a_missing_or_invalid_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "bad.json"
    assert cli.main(["timeline", str(file)]) == 1
    assert "bad.json: " in capsys.readouterr().err
    file.write_text('{"format": 1, "seed": 5}', encoding="utf-8")
    assert cli.main(["timeline", str(file)]) == 1
    assert "field 'seed': expected a string" in capsys.readouterr().err

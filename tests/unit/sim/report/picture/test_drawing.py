"""Tests which part of a run a timeline shows, and its SVG file."""

from dataclasses import replace

import pytest

from sim.report.picture.drawing import HOSTS_MAX, STRIPS_MAX, TooManyHostsError, sheet_of, svg_file, title_of
from sim.report.picture.page import html_page
from sim.report.recorder import record_run
from tests.unit.sim.report.picture.drawings import SVG, area, root, with_class
from tests.unit.sim.report.picture.pages import with_violation
from tests.unit.sim.stories import HOSTS, PARTITIONED, long_log, mixed_faults_log, partition_log


def test_untitled_scenario_is_named_after_its_seed_and_host_count() -> None:
    assert title_of(mixed_faults_log()) == "Seed 3: five hosts"
    assert title_of(record_run(replace(PARTITIONED, title="", hosts=HOSTS[:1], steps=()))) == "Seed 3: one host"


def test_long_run_shows_its_end_if_it_failed_and_its_start_otherwise() -> None:
    log = with_violation(long_log())
    sheet = sheet_of(log)
    assert len(sheet.strips) == STRIPS_MAX
    assert sheet.strips[-1].axis.end_us == log.end_us
    assert sheet_of(long_log()).strips[0].axis.begin_us == 0


def test_drawing_too_many_hosts_raises_an_error() -> None:
    log = partition_log()
    scenario = replace(log.report.scenario, hosts=HOSTS[:1] * (HOSTS_MAX + 1))
    with pytest.raises(TooManyHostsError, match=f"cannot draw {HOSTS_MAX + 1} hosts, the limit is {HOSTS_MAX}"):
        html_page(replace(log, report=replace(log.report, scenario=scenario)))


def test_svg_file_is_standalone_with_its_own_style_and_background() -> None:
    tree = root(svg_file(partition_log()))
    assert tree.tag == f"{SVG}svg"
    assert "prefers-color-scheme" in tree.findtext(f"{SVG}style", "")
    assert tree.get("width") == "1280"
    whole = area(next(with_class(tree, "rect", "paper")))
    assert whole.bottom == float(tree.get("height", ""))

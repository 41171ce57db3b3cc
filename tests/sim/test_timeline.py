"""Tests that the timeline of a failed simulation names the violated invariant and shows when it was violated."""

from itertools import count
from xml.etree import ElementTree
from xml.sax.saxutils import escape

import pytest

from sim.generate import draw
from sim.report.picture.page import html_page
from sim.report.recorder import record_run
from sim.report.run_log import RunLog
from sim.report.transcript import transcript
from tests.sim import planted

pytestmark = pytest.mark.nightly("slow tests of the simulator's tools")


def first_failure() -> RunLog:
    """Return the first run that sends a fact before it is on disk. `test_mutants` shows that such a run exists."""
    logs = (record_run(draw(seed), profile="all") for seed in count())
    return next(log for log in logs if log.report.violation.startswith("I1: "))


def test_timeline_shows_the_invariant_that_an_injected_bug_violates() -> None:
    with planted.publish_before_durable():
        log = first_failure()
    sentence = log.report.violation.removeprefix("I1: ")
    page = html_page(log)
    assert escape(sentence) in page
    assert "No fact is sent before it is on disk" in page
    tree = ElementTree.fromstring(page.removeprefix("<!DOCTYPE html>"))
    css_classes = [element.get("class", "") for element in tree.iter() if element.get("class")]
    assert "unsaved" in css_classes, "the write that was not on disk yet"
    assert "rule broken" in css_classes
    assert "I1 violated" in transcript(log)

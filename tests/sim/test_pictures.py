"""Tests that the timeline of a failed simulation names the violated invariant and shows when it was violated."""

from __future__ import annotations

from itertools import count
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from sim.generate import draw
from sim.report.picture.page import html_page
from sim.report.recorder import tell
from sim.report.run_log import RunLog
from sim.report.transcript import transcript
from tests.sim import planted


def first_failure() -> RunLog:
    """Return the first run that sends a fact before it is on disk. `test_mutants` shows that such a run exists."""
    stories = (tell(draw(seed), profile="all") for seed in count())
    return next(story for story in stories if story.report.violation.startswith("I1: "))


def test_timeline_shows_the_invariant_that_an_injected_bug_violates() -> None:
    with planted.publish_before_durable():
        story = first_failure()
    sentence = story.report.violation.removeprefix("I1: ")
    page = html_page(story)
    assert escape(sentence) in page
    assert "No fact is sent before it is on disk" in page
    tree = ElementTree.fromstring(page.removeprefix("<!DOCTYPE html>"))
    drawn = [element.get("class", "") for element in tree.iter() if element.get("class")]
    assert "unsaved" in drawn, "the write that was not on disk yet"
    assert "rule broken" in drawn
    assert "I1 violated" in transcript(story)

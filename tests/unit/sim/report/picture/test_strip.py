"""Tests what one row of a simulation timeline shows."""

import re
from dataclasses import replace

from sim.report.picture.drawing import WIDTH
from sim.report.picture.page import html_page
from tests.unit.sim.report.picture.drawings import captions, leader_lines, root, strips, titles
from tests.unit.sim.report.picture.pages import ALL_LOGS, LogFactory, page_of
from tests.unit.sim.stories import partition_log


@ALL_LOGS
def test_no_caption_covers_another_caption_or_a_leader_line(make_log: LogFactory) -> None:
    for strip in strips(root(page_of(make_log))):
        boxes = captions(strip)
        for index, box in enumerate(boxes):
            assert box.left >= 0
            assert box.right <= WIDTH
            assert not any(box.overlaps(other) for other in boxes[:index])
        for leader in leader_lines(strip):
            inside = [caption for caption in boxes if caption.left < leader.left < caption.right]
            assert not any(
                caption.overlaps(replace(leader, left=leader.left - 0.1, right=leader.right + 0.1))
                for caption in inside
            )


def test_timeline_shows_actions_faults_writes_and_messages() -> None:
    text = html_page(partition_log())
    tree = root(text)
    tooltips = "\n".join(title for strip in strips(tree) for title in titles(strip))
    assert "ash: attach web" in tooltips
    assert "split cedar | ash birch" in tooltips
    assert "cedar partitioned from ash, birch" in tooltips
    assert "birch: powered off" in tooltips
    assert "ash allocates 10.32.0.1 to web" in tooltips
    assert "on disk after" in tooltips
    assert "+ endpoint web ethwe" in tooltips
    assert re.search(r"ash → birch at [\d.]+ s: Deltas, arrived after", tooltips)
    assert re.search(r"sent while the path was down", tooltips)
    for style in ("down", "cut", "answer", "fsync", "batch", "arrow", "held"):
        assert f'class="{style}"' in text, style

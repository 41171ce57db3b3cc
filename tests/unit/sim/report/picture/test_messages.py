"""Tests the arrows for messages in a simulation timeline."""

from tests.unit.sim.report.picture.drawings import area, captions, root, strips, with_class
from tests.unit.sim.report.picture.pages import ALL_LOGS, LogFactory, page_of


@ALL_LOGS
def test_burst_counts_overlap_neither_captions_nor_each_other(make_log: LogFactory) -> None:
    for strip in strips(root(page_of(make_log))):
        counts = [area(rect) for rect in with_class(strip, "rect", "count")]
        assert not any(count.overlaps(caption) for count in counts for caption in captions(strip))
        assert not any(box.overlaps(other) for index, box in enumerate(counts) for other in counts[:index])

"""Tests the diff between two snapshots of the topology map."""

from core.views.topology_map.snapshot import differences


def test_diff_has_whole_changed_items_and_omits_unchanged_sections() -> None:
    before = {"hosts": {"a": {"name": "ann", "up": True}, "b": {}, "c": {}}, "links": {"ab": {}}}
    after = {"hosts": {"a": {"name": "ann", "up": False}, "b": {}}, "links": {"ab": {}}}
    assert differences(before, after) == {"hosts": {"put": {"a": {"name": "ann", "up": False}}, "gone": ("c",)}}


def test_section_that_only_one_snapshot_has_counts_as_empty_in_the_other() -> None:
    assert differences({"old": {"a": {}}, "empty": {}}, {"new": {"b": {}}}) == {
        "old": {"put": {}, "gone": ("a",)},
        "new": {"put": {"b": {}}, "gone": ()},
    }

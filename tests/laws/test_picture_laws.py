"""Property test: the diff between two of the web UI's topology maps is minimal, and turns one into the other."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from core.views.topology_map.snapshot import Differences, Item, Picture, differences

items: st.SearchStrategy[Item] = st.dictionaries(st.sampled_from("ab"), st.integers(0, 2) | st.none(), max_size=2)
pictures = st.dictionaries(
    st.sampled_from(("peers", "links")), st.dictionaries(st.sampled_from("xyz"), items, max_size=3), max_size=2
)


def patched(before: Picture, changes: Differences) -> dict[str, dict[str, Item]]:
    """Return the picture after what differs was put and removed, as the page's model does it."""
    after = {name: dict(section) for name, section in before.items()}
    for name, change in changes.items():
        section = after.setdefault(name, {})
        for key in change["gone"]:
            section.pop(key, None)
        section.update(change["put"])
    return after


def full(picture: Picture) -> dict[str, dict[str, Item]]:
    """Return it without sections that hold nothing: whether they are there cannot be seen."""
    return {name: dict(section) for name, section in picture.items() if section}


@given(pictures, pictures)
def test_what_differs_makes_one_picture_of_the_other_and_is_least(before: Picture, after: Picture) -> None:
    changes = differences(before, after)
    assert full(patched(before, changes)) == full(after)
    for name, change in changes.items():
        old, new = before.get(name, {}), after.get(name, {})
        assert all(old.get(key) != item for key, item in change["put"].items())
        assert all(key in old and key not in new for key in change["gone"])
    assert (changes == {}) == (full(before) == full(after))

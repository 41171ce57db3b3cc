"""Property test: the diff between two of the web UI's topology maps is minimal, and turns one into the other."""

from hypothesis import given
from hypothesis import strategies as st

from core.views.topology_map.snapshot import Differences, Item, Picture, differences

items: st.SearchStrategy[Item] = st.dictionaries(st.sampled_from("ab"), st.integers(0, 2) | st.none(), max_size=2)
topology_maps = st.dictionaries(
    st.sampled_from(("peers", "links")), st.dictionaries(st.sampled_from("xyz"), items, max_size=3), max_size=2
)


def patched(before: Picture, changes: Differences) -> dict[str, dict[str, Item]]:
    """Apply a diff to a topology map, as the web UI's model does."""
    after = {name: dict(section) for name, section in before.items()}
    for name, change in changes.items():
        section = after.setdefault(name, {})
        for key in change["gone"]:
            section.pop(key, None)
        section.update(change["put"])
    return after


def without_empty_sections(topology_map: Picture) -> dict[str, dict[str, Item]]:
    """Return the map without its empty sections, which look the same as missing ones."""
    return {name: dict(section) for name, section in topology_map.items() if section}


@given(topology_maps, topology_maps)
def test_topology_map_diff_is_minimal_and_reproduces_the_new_map(before: Picture, after: Picture) -> None:
    changes = differences(before, after)
    assert without_empty_sections(patched(before, changes)) == without_empty_sections(after)
    for name, change in changes.items():
        old, new = before.get(name, {}), after.get(name, {})
        assert all(old.get(key) != item for key, item in change["put"].items())
        assert all(key in old and key not in new for key in change["gone"])
    assert (changes == {}) == (without_empty_sections(before) == without_empty_sections(after))

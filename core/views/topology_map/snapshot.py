"""The types of a topology snapshot (`Picture`), and the diff between two snapshots.

A snapshot consists of sections, which map stable IDs to JSON-compatible items. The web UI reads nothing else, so
showing a new kind of object needs only a new section: `core.views.topology_map.build_snapshot` fills it, and the web UI
lists it.

Invariant: applying a diff's `put` and `gone` to the first snapshot yields the second. The web UI does this in
`model.mjs`.
"""

from collections.abc import Mapping
from typing import TypedDict

Value = None | bool | int | float | str | tuple["Value", ...] | Mapping[str, "Value"]
"""A JSON-compatible value."""
Item = Mapping[str, Value]
"""One displayed object, by field name."""
Section = Mapping[str, Item]
"""Objects of one kind, by ID."""
Picture = Mapping[str, Section]
"""All sections, by name."""


class Difference(TypedDict):
    """The difference between two versions of a section."""

    put: dict[str, Item]
    """New and changed items, whole."""
    gone: tuple[str, ...]
    """Ids of removed items."""


Differences = Mapping[str, Difference]
"""By section; unchanged ones are left out."""


def link_id(one: str, other: str) -> str:
    """Return the id of the link between two peers."""
    return "\t".join(sorted((one, other)))


def differences(before: Picture, after: Picture) -> dict[str, Difference]:
    """Return the diff between two snapshots. O(items)."""
    by_section: dict[str, Difference] = {}
    for name in dict.fromkeys((*before, *after)):
        old, new = before.get(name, {}), after.get(name, {})
        if old is new:
            continue
        put = {key: item for key, item in new.items() if old.get(key) != item}
        gone = tuple(key for key in old if key not in new)
        if put or gone:
            by_section[name] = Difference(put=put, gone=gone)
    return by_section

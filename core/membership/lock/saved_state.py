"""The entries of the access list, and the copy of that list which a host keeps outside its journal.

After losing its journal, the host is therefore still locked, and still recognises its neighbours.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from core.facts.keys import read_access_key

LOCKED, UNLOCKED, REVOKED, CANCELLED = "locked", "unlocked", "revoked", "cancelled"
"""The kinds of entries in the access list. The first two name a tag, the third a host key, the last an invitation."""
REVOKED_AT, ACKNOWLEDGED = "revoked-at", "acknowledged"
"""The kinds of entries that name a position in the stream of a revoked host; see `later_changes`."""
SHORT_ID_SIZE = 12
"""The hex digits of an invitation's ID that are displayed."""


@dataclass(frozen=True, slots=True)
class SavedAccessList:
    """The access list as this host last knew it. It is saved outside the journal, so that it survives its loss."""

    entries: tuple[str, ...] = ()
    """The keys of all `AccessRecord` facts, ascending."""
    admissions: tuple[bytes, ...] = ()
    """The body of one `AdmissionRecord` fact for each admitted host key."""
    joined_with: str = ""
    """The ID of the last invitation with which this host has completed a join."""


def locks_in(entries: Iterable[str]) -> tuple[str, ...]:
    """Return the tags of the locks that no unlock has lifted. The network is locked if there are any."""
    parts = dict.fromkeys(map(read_access_key, entries))
    return tuple(tag for kind, tag in parts if kind == LOCKED and (UNLOCKED, tag) not in parts)

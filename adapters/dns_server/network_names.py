"""Holds the names on Docker networks that span hosts by name. Only the members of a network resolve them.

They are kept apart from the zone, so that `web.dev` stays a public name for all other clients. `answers.py` fills this
index, and `core.dns.resolution` reads it. Each name is in lower case, and ends with its network's label.
"""

from collections import Counter

from core.dns.answer_types import Membership

_NO_MEMBERSHIP = Membership()


class NetworkNames:
    """The memberships of these names."""

    def __init__(self) -> None:
        self._by_name: dict[str, Membership] = {}
        self._unqualified: Counter[str] = Counter()
        """The same names without their network's label."""

    def __contains__(self, name: str) -> bool:
        """Return whether the members of any network resolve a name."""
        return name in self._by_name or name in self._unqualified

    def get(self, name: str) -> Membership:
        """Return the membership of a name; an empty one if it does not exist."""
        return self._by_name.get(name, _NO_MEMBERSHIP)

    def set(self, name: str, membership: Membership) -> None:
        """Replace the membership of a name; an empty one removes it."""
        unqualified = name[: name.rfind(".", 0, -1) + 1]
        self._unqualified[unqualified] -= self._by_name.pop(name, None) is not None
        if membership.members or membership.reserved_by or membership.unreachable:
            self._by_name[name] = membership
            self._unqualified[unqualified] += 1
        if not self._unqualified[unqualified]:
            del self._unqualified[unqualified]

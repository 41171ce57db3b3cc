"""Tracks the DNS names that simulated users add and remove, so that the checks know which names must resolve.

A simulation never adds the same name twice, so a removed name that still resolves is always an error.
"""

from dataclasses import dataclass
from enum import Enum

from core.ordered_set import OrderedSet


class NameProgress(Enum):
    """The known state of a name."""

    ASKED = "asked"
    """The name is being added, and may or may not exist."""
    THERE = "there"
    """The addition was acknowledged."""
    GOING = "going"
    """The name is being removed, and may or may not exist."""
    GONE = "gone"
    """The removal was acknowledged."""


@dataclass(slots=True)
class Added:
    """A manually added name."""

    container: str
    answers: tuple[tuple[str, str], ...]
    """Its records: pairs of a lower-case name and an address, port or text."""
    state: NameProgress = NameProgress.ASKED


class ExpectedNames:
    """The manually added names of all hosts."""

    def __init__(self, host_count: int) -> None:
        self._names: tuple[dict[str, Added], ...] = tuple({} for _ in range(host_count))
        self._used: OrderedSet[str] = OrderedSet()

    def add(self, host: int, name: str, container: str, answers: tuple[tuple[str, str], ...]) -> bool:
        """Record a request to add a name. Return False if the name was used before."""
        if name in self._used:
            return False
        self._used.add(name)
        self._names[host][name] = Added(container, answers)
        return True

    def remove(self, host: int, name: str) -> bool:
        """Record a request to remove a name. Return False if the name does not exist."""
        added = self._names[host].get(name)
        if added is None or added.state is not NameProgress.THERE:
            return False
        added.state = NameProgress.GOING
        return True

    def there(self, host: int) -> tuple[str, ...]:
        """Return the names whose addition was acknowledged."""
        return tuple(name for name, added in self._names[host].items() if added.state is NameProgress.THERE)

    def answered(self, host: int, name: str, *, is_done: bool) -> None:
        """Record a response. After a refusal, the state of the name is unknown."""
        added = self._names[host].get(name)
        if added is None:
            return
        if is_done and added.state in _AFTER:
            added.state = _AFTER[added.state]
        else:
            del self._names[host][name]

    def release_all(self, host: int, container: str) -> None:
        """Drop all names of a container."""
        for name in [name for name, added in self._names[host].items() if added.container == container]:
            del self._names[host][name]

    def renumber(self, host: int, container: str, old: str, new: str) -> None:
        """Update the names of a container whose address has changed."""
        for added in self._names[host].values():
            if added.container == container:
                added.answers = tuple((name, new if answer == old else answer) for name, answer in added.answers)

    def crashed(self, host: int) -> None:
        """Drop the names with pending requests, whose outcome is unknown after a crash."""
        for name in [name for name, added in self._names[host].items() if added.state in _AFTER]:
            del self._names[host][name]

    def forget(self, host: int) -> None:
        """Drop all expectations about a host's names."""
        self._names[host].clear()

    def promised(self, host: int) -> tuple[tuple[str, str], ...]:
        """Return a host's records that must resolve."""
        return self._in(host, NameProgress.THERE)

    def removed(self, host: int) -> tuple[tuple[str, str], ...]:
        """Return a host's records that must not resolve anywhere."""
        return self._in(host, NameProgress.GONE)

    def _in(self, host: int, state: NameProgress) -> tuple[tuple[str, str], ...]:
        return tuple(record for added in self._names[host].values() if added.state is state for record in added.answers)


_AFTER = {NameProgress.ASKED: NameProgress.THERE, NameProgress.GOING: NameProgress.GONE}

"""Tracks which hosts may be apart, because `weave forget` has printed that it separates them."""

from collections.abc import Iterable, Sequence

from sim.expected.groups import Pair
from sim.world.host import Host

HEADLINE, INDENT = "these groups are now separated", "  "
"""The command's response has a line with this text, and then an indented line of names for each group."""

Sides = dict[int, int]
"""For each host that a command has named, the number of its group."""


class ExpectedSeparations:
    """The printed separations that may be in force. After a partition, that is not always the last one."""

    def __init__(self) -> None:
        self._printed: list[Sides] = []

    def __bool__(self) -> bool:
        return bool(self._printed)

    def may_be_apart(self, one: Host, other: Host) -> bool:
        """Return whether a command has separated two hosts. One that it has not named may be in any group."""
        return any(one.index not in sides or sides[one.index] != sides.get(other.index) for sides in self._printed)

    def add(self, sides: Sides, *, replaces_others: bool = False) -> None:
        """Record a separation."""
        self._printed = [sides] if replaces_others else [*self._printed, sides]

    def replaced(self, host: Host) -> None:
        """Record that another machine has taken the place of a host."""
        for sides in self._printed:
            sides.pop(host.index, None)

    def join(self, pairs: Iterable[Pair]) -> None:
        """Join the groups of the two hosts of each pair. A separation with one group left has ended."""
        for one, other in pairs:
            self._printed = [_joined(sides, one, other) for sides in self._printed]
        self._printed = [sides for sides in self._printed if len(dict.fromkeys(sides.values())) > 1]


def printed_sides(response: str, hosts: Sequence[Host]) -> Sides:
    """Return the groups in the response to `weave forget`; empty if it has none."""
    lines = response.partition(HEADLINE)[2].splitlines()
    groups = [line.strip().split(", ") for line in lines if line.startswith(INDENT)]
    return {
        host.index: number
        for number, names in enumerate(groups)
        for host in hosts
        if host.name in names or host.config.peer in names
    }


def _joined(sides: Sides, one: int, other: int) -> Sides:
    numbers = [sides[host] for host in (one, other) if host in sides]
    if not numbers:
        return sides
    members = [one, other, *(host for host, number in sides.items() if number in numbers)]
    return sides | dict.fromkeys(members, numbers[0])

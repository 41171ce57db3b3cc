"""Codes for what keeps a request for addresses pending; people also get a sentence.

The report of the agent contains the values of `Obstacle`. The proxy for Docker is a separate process, which reads them
with `obstacle_of` and decides by them whether to go on waiting.
"""

from __future__ import annotations

from enum import Enum

RANGE_FULL_HINT = "free some or use another subnet"
"""End of the sentence for `Obstacle.FULL`. A proxy of version 0.1.0 decides by it and may run with this agent."""


class Obstacle(Enum):
    """Why a request has not been answered yet."""

    NONE = ""
    """No reason is known."""
    CATCHING_UP = "catching-up"
    """This host has not received all facts of the other hosts yet."""
    NO_RING = "no-ring"
    """The hosts have not agreed yet among whom the address range is divided."""
    DISAGREED = "disagreed"
    """The hosts cannot agree on that until somebody launches some of them anew; an alarm says which."""
    PROBING = "probing"
    """The network is being probed for devices that use the address."""
    ASKED = "asked"
    """Another host was asked to grant space, or will be in a moment."""
    UNOWNED = "unowned"
    """The address was granted to another host, and its owner is not known here."""
    UNREACHABLE = "unreachable"
    """No reachable host has a free address, and some owners are unreachable."""
    ELSEWHERE = "elsewhere"
    """No host has a free address, and some owners have moved to another range or ring."""
    FULL = "full"
    """No host has a free address, so waiting for other hosts does not help."""


_OBSTACLES = {obstacle.value: obstacle for obstacle in Obstacle}


def obstacle_of(value: str | None, why: str) -> Obstacle:
    """Return the obstacle in an agent's report. Version 0.1.0 has only the sentence; later ones may add obstacles."""
    if value is None:
        return Obstacle.FULL if why.endswith(RANGE_FULL_HINT) else Obstacle.NONE
    return _OBSTACLES.get(value, Obstacle.NONE)

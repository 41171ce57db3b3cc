"""Divides the limited size of this host's stream among its facts. Every threshold of the stream is in this list.

`core.facts.publisher` applies the list to derived facts. Code that writes a decision checks `Context.room_for`, or
`Context.excess` for a request. `docs/reference/facts.md` shows the list.
"""

from __future__ import annotations

from enum import Enum

from crdt.fact import STREAM_FACTS_MAX, STREAM_SIZE_MAX

_NEVER = 0
_NEARLY_FULL = STREAM_SIZE_MAX // 6
"""With fewer free bytes, facts about containers are evicted, well before requests would be rejected."""
_HALF_FULL = STREAM_SIZE_MAX // 2
_HYSTERESIS = STREAM_SIZE_MAX // 64
"""The least distance between a priority's two thresholds, so that a fact does not flap at the limit."""


class Priority(Enum):
    """The classes of facts, most important first. They are retried in this order, and evicted in reverse."""

    ESSENTIAL = "The host's identity and links", 0, _NEVER
    HOST = "Other facts about the host, and recovered facts", STREAM_SIZE_MAX // 16, _NEVER
    REQUEST = "Addresses, DNS records, services and policies", STREAM_SIZE_MAX // 10, _NEVER
    PROJECT = "Placements of Compose projects", _NEARLY_FULL, _NEVER
    PLACED_CONTAINER = "Attached containers of placed projects", _NEARLY_FULL, _NEARLY_FULL - _HYSTERESIS
    PLACED_UNATTACHED = "Other containers of placed projects", _NEARLY_FULL, _NEARLY_FULL - _HYSTERESIS
    ENDPOINT = "Service endpoints, which other hosts can cause", STREAM_SIZE_MAX * 3 // 16, _NEVER
    LARGE_WORKLOAD = "Unusually large pod metadata", STREAM_SIZE_MAX // 4, _NEVER
    CONTAINER = "Attached containers", STREAM_SIZE_MAX // 4, _NEARLY_FULL
    UNATTACHED = "Stopped containers and sidecars", STREAM_SIZE_MAX // 4, _NEARLY_FULL
    LABELS = "Shared labels", STREAM_SIZE_MAX // 3, _NEARLY_FULL
    DIAGNOSTIC = "Containers on Docker's own networks", _HALF_FULL, _HALF_FULL - _HYSTERESIS

    def __init__(self, description: str, reserved_size: int, evict_below_size: int) -> None:
        self.description = description
        self.reserved_size = reserved_size
        """The bytes of the stream that a new fact must leave free."""
        self.reserved_count = STREAM_FACTS_MAX * reserved_size // STREAM_SIZE_MAX
        """The same share of the limit on the number of facts."""
        self.evict_below_size = evict_below_size
        """With fewer free bytes, published facts are evicted; 0 if they never are."""

"""Divides the limited size of this host's stream among its facts. Every threshold of the stream is in this list.

`core.facts.publisher` applies the list to derived facts. Code that writes a decision checks `Context.room_for`, or
`Context.excess` for a request.

A host's stream holds 1,024 KiB. A request that does not fit is rejected.
A derived fact that does not fit evicts those below it in this table, from the bottom, or else waits.
Facts are also evicted when less than 154 KiB are free.

| Facts | KiB that a new one must leave free | Can be evicted |
|---|---|---|
| The host's identity and links | 0 | No |
| Other facts about the host, and recovered facts | 64 | No |
| Addresses, DNS records, services and policies | 102 | No |
| Placements of Compose projects | 170 | No |
| Attached containers of placed projects | 170 | Yes |
| Other containers of placed projects | 170 | Yes |
| Service endpoints, which other hosts can cause | 192 | No |
| Unusually large pod metadata | 256 | No |
| Attached containers | 256 | Yes |
| Stopped containers and sidecars | 256 | Yes |
| Shared labels | 341 | Yes |
| Containers on Docker's own networks | 512 | Yes |
"""

from enum import Enum

from crdt.fact import STREAM_FACTS_MAX, STREAM_SIZE_MAX

_NEARLY_FULL = STREAM_SIZE_MAX // 6
EVICTION_SIZE = _NEARLY_FULL - STREAM_SIZE_MAX // 64
"""With fewer free bytes, facts are evicted, well before requests would be rejected. It is less than any evictable fact
must leave free, so that none flaps at the limit."""
_KEPT, _EVICTABLE = False, True


class Priority(Enum):
    """The classes of facts, most important first. They are retried in this order, and evicted in reverse."""

    ESSENTIAL = "The host's identity and links", 0, _KEPT
    HOST = "Other facts about the host, and recovered facts", STREAM_SIZE_MAX // 16, _KEPT
    REQUEST = "Addresses, DNS records, services and policies", STREAM_SIZE_MAX // 10, _KEPT
    PROJECT = "Placements of Compose projects", _NEARLY_FULL, _KEPT
    PLACED_CONTAINER = "Attached containers of placed projects", _NEARLY_FULL, _EVICTABLE
    PLACED_UNATTACHED = "Other containers of placed projects", _NEARLY_FULL, _EVICTABLE
    ENDPOINT = "Service endpoints, which other hosts can cause", STREAM_SIZE_MAX * 3 // 16, _KEPT
    LARGE_WORKLOAD = "Unusually large pod metadata", STREAM_SIZE_MAX // 4, _KEPT
    CONTAINER = "Attached containers", STREAM_SIZE_MAX // 4, _EVICTABLE
    UNATTACHED = "Stopped containers and sidecars", STREAM_SIZE_MAX // 4, _EVICTABLE
    LABELS = "Shared labels", STREAM_SIZE_MAX // 3, _EVICTABLE
    DIAGNOSTIC = "Containers on Docker's own networks", STREAM_SIZE_MAX // 2, _EVICTABLE

    def __init__(self, description: str, reserved_size: int, is_evictable: bool) -> None:
        self.description = description
        self.reserved_size = reserved_size
        """The bytes of the stream that a new fact must leave free."""
        self.reserved_count = STREAM_FACTS_MAX * reserved_size // STREAM_SIZE_MAX
        """The same share of the limit on the number of facts."""
        self.is_evictable = is_evictable
        """Whether published facts give way to more important ones."""

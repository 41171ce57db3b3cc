"""Rate-limits route computations and gossip announcements while the topology keeps changing.

The first change after a quiet period is not delayed. During a burst of changes, the hold time between runs doubles up
to a limit, as in the SPF throttling of OSPF routers.

Source: the SPF back-off of link-state routing protocols (RFC 8405).
"""

HOLD_MS_PER_PEER = 15
"""The work for one change grows with the network, and so does the longest hold time."""
HOLD_MS_MAX = 1_500
"""Hosts route by different graphs for about this long, so it must be well below `sparse_graph.UNNEEDED_MS`."""


class Throttle:
    """A hold time that doubles while runs follow each other closely, and is reset by a pause."""

    def __init__(self) -> None:
        self.last_ms: int | None = None
        """The time of the last run, on the monotonic clock."""
        self.hold_ms = 0
        """How long after that the next run has to wait, unless it is urgent."""

    def ran(self, now_ms: int, *, hold_min_ms: int, peers: int) -> None:
        """Record a run in a network of this many peers."""
        hold_max_ms = min(HOLD_MS_PER_PEER * peers, HOLD_MS_MAX)
        is_burst = self.last_ms is not None and now_ms - self.last_ms < self.hold_ms + hold_max_ms
        self.hold_ms = max(hold_min_ms, min(2 * self.hold_ms, hold_max_ms) if is_burst else 0)
        self.last_ms = now_ms

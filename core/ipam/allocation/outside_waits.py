"""Limits how long a request waits for addresses outside nested subnets (`core.ipam.nested_subnets`).

The same limit applies to a request that avoids released addresses (`core.ipam.allocation.reuse_order`).

A host that is cut off must still start containers. So when no other host can grant such addresses, or none has within
`WAIT_MS`, the request accepts any address of its subnet.
"""

from core.context import Context
from core.ipam.ring.space_requests import PROMPT_MS

TIMER = "ipam/outside"
WAIT_MS = 5_000
"""Time for a few owners to stay silent for `PROMPT_MS` each, and for a busy one to write its grant to disk."""


class OutsideWaits:
    """The deadlines of pending requests, by their keys."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._due_ms: dict[str, int] = {}
        self._is_armed = False

    def is_over(self, key: str) -> bool:
        """Return whether a request accepts an address inside a nested subnet, or a released one."""
        return key in self._due_ms and self._due_ms[key] <= self._context.at.mono_ms

    def wait(self, key: str) -> None:
        """Start or continue a wait. The timer ticks, so that a silent owner does not keep others from being asked."""
        self._due_ms.setdefault(key, self._context.at.mono_ms + WAIT_MS)
        if not self._is_armed:
            self._is_armed = True
            self._context.timer(TIMER, PROMPT_MS)

    def give_up(self, key: str) -> None:
        """End a wait early."""
        self._due_ms[key] = self._context.at.mono_ms

    def restart(self) -> None:
        """Let all requests wait again, because a grant has shown that other hosts respond."""
        self._due_ms.clear()

    def forget(self, key: str) -> None:
        """Drop a request that is no longer pending."""
        self._due_ms.pop(key, None)

    def timer(self) -> None:
        """Note the tick. The allocator then tries all requests, and those that still wait set the timer again."""
        self._is_armed = False

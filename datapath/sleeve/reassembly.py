"""Reassembles frames that the userspace tunnel (the sleeve) has fragmented into several datagrams.

The decoder calls `add` for each fragment, and gets the frame with the last one. Memory and time are bounded: if a
neighbour sends only incomplete frames, the oldest are evicted, whichever tunnel they belong to.
"""

from dataclasses import dataclass, field

from datapath.sleeve.frame import FRAME_SIZE_MAX

HELD_MAX = 4 << 20
"""The maximum total size of all buffered fragments, in bytes."""
FRAMES_MAX = 256
"""Limit on the number of incomplete frames."""
AGE_MAX_MS = 2_000
"""The reassembly timeout, measured from the first fragment."""


@dataclass(slots=True)
class _PartialFrame:
    since_ms: int
    total: int
    pieces: dict[int, bytes] = field(default_factory=dict)
    size: int = 0


class Reassembly:
    """All incomplete frames of a worker."""

    def __init__(self) -> None:
        self._waiting: dict[tuple[int, int], _PartialFrame] = {}
        """By tunnel ID and the counter of the first fragment, oldest first."""
        self.held = 0
        """The total size of all buffered fragments in bytes."""
        self.given_up = 0
        """Number of incomplete frames that were dropped."""

    def add(self, key: tuple[int, int], index: int, total: int, fragment: bytes, now_ms: int) -> bytes | None:
        """Add a fragment; return the frame if it is now complete. A duplicate drops the frame. Cost: O(fragments)."""
        frame = self._waiting.get(key)
        if frame is None:
            frame = self._waiting[key] = _PartialFrame(now_ms, total)
        if total != frame.total or index >= total or index in frame.pieces:
            self._drop(key)
            return None
        frame.pieces[index] = fragment
        frame.size += len(fragment)
        self.held += len(fragment)
        if frame.size > FRAME_SIZE_MAX:
            self._drop(key)
        elif len(frame.pieces) == total:
            del self._waiting[key]
            self.held -= frame.size
            return b"".join(frame.pieces[position] for position in range(total))
        while self.held > HELD_MAX or len(self._waiting) > FRAMES_MAX:
            self._drop(next(iter(self._waiting)))
        return None

    def expire(self, now_ms: int) -> None:
        """Drop incomplete frames that are too old."""
        while self._waiting:
            key, frame = next(iter(self._waiting.items()))
            if now_ms - frame.since_ms <= AGE_MAX_MS:
                return
            self._drop(key)

    def forget(self, receiver: int) -> None:
        """Drop all incomplete frames of one tunnel."""
        for key in [key for key in self._waiting if key[0] == receiver]:
            self._drop(key)

    def _drop(self, key: tuple[int, int]) -> None:
        self.held -= self._waiting.pop(key).size
        self.given_up += 1

"""Detects replayed datagrams in the sleeve (the userspace transport) with a sliding window, as IPsec does.

Each datagram has a sequence number, its counter. A counter is accepted only once, in any order within the window. The
decoder calls `fresh` before it decrypts a batch of datagrams, and `accept` once they are authenticated. The window is a
bitmap in one integer, so a whole batch is recorded with a shift and a mask.

Control messages between agents need no window, because they are strictly ordered.

Source: RFC 6479, RFC 4303 §3.4.3.
"""

WINDOW = 16_384
"""Size of the window in counters. With 1 million small frames a second, 14 in each datagram, it covers 230 ms of
reordering."""
_MASK = (1 << WINDOW) - 1


class Replay:
    """The window of one sender."""

    __slots__ = ("_seen", "_successive", "top")

    def __init__(self, top: int = 0) -> None:
        """Nothing below `top` is accepted."""
        self.top = top
        """One past the highest counter accepted."""
        self._seen = _MASK
        """Bit k is set when counter top - 1 - `_successive` - k was accepted."""
        self._successive = 0
        """The number of counters accepted in order since the window was last shifted. Counting is faster than
        shifting."""

    @property
    def seen(self) -> str:
        """Return the window in hex, for the next worker."""
        self._shift()
        return f"{self._seen:x}"

    def resume(self, seen: str) -> None:
        """Continue with the previous worker's window, so that reordered datagrams are still accepted."""
        self._seen, self._successive = int(seen, 16) & _MASK, 0

    def fresh(self, first: int, count: int) -> int:
        """Return which of `count` counters from `first` on are new: bit i stands for first + i."""
        if first >= self.top:
            return (1 << count) - 1
        self._shift()
        mask = 0
        for index in range(count):
            age = self.top - 1 - first - index
            if age < 0 or (age < WINDOW and not self._seen >> age & 1):
                mask |= 1 << index
        return mask

    def accept_next(self, count: int) -> None:
        """Mark the `count` counters from `top` on as seen."""
        self._successive += count
        self.top += count

    def accept(self, first: int, count: int, mask: int) -> None:
        """Mark counters as seen: first + i for each bit i of the mask, with i < count."""
        if first == self.top and mask == (1 << count) - 1:
            self.accept_next(count)
            return
        if mask == 0:
            return
        self._shift()
        ahead = first + mask.bit_length() - self.top
        if ahead > 0:
            self._seen = (self._seen << ahead) & _MASK if ahead < WINDOW else 0
            self.top += ahead
        if mask == (1 << count) - 1:
            age = self.top - first - count
            self._seen |= mask << age if age < WINDOW else 0
        else:
            for index in range(count):
                if mask >> index & 1:
                    self._seen |= 1 << (self.top - 1 - first - index)
        self._seen &= _MASK

    def _shift(self) -> None:
        """Add the successive counters to the window."""
        count, self._successive = min(self._successive, WINDOW), 0
        if count:
            self._seen = (self._seen << count | (1 << count) - 1) & _MASK

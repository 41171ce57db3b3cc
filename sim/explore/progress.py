"""Progress output for a batch of simulations: a progress bar on a terminal, and an occasional line elsewhere."""

import shutil
from collections.abc import Callable
from typing import TextIO

from sim.explore.coverage import Tally

BAR_SIZE = 24
TERMINAL_EVERY_S = 0.2
"""Minimum interval between updates on a terminal."""
PLAIN_EVERY_S = 30.0
"""Minimum interval between lines in a log."""


class Progress:
    """Writes progress to a stream."""

    def __init__(self, total: int, stream: TextIO, clock: Callable[[], float]) -> None:
        """`clock` is any monotonic clock in seconds."""
        self._total = total
        self._stream = stream
        self._clock = clock
        self._is_terminal = stream.isatty()
        self._begun_s = clock()
        self._shown_s: float | None = None
        self._at_begin = 0

    def begin(self, tally: Tally) -> None:
        """Show the initial state. Resumed results do not count towards the rate."""
        self._at_begin = tally.seeds
        self._show(tally)

    def step(self, tally: Tally) -> None:
        """Show the progress, at a limited rate."""
        every_s = TERMINAL_EVERY_S if self._is_terminal else PLAIN_EVERY_S
        if self._shown_s is None or self._clock() - self._shown_s >= every_s:
            self._show(tally)

    def end(self, tally: Tally) -> None:
        """Show the final state."""
        self._show(tally)
        if self._is_terminal:
            self._stream.write("\n")

    def say(self, text: str) -> None:
        """Print a message on its own line."""
        self._stream.write(f"\r\033[K{text}\n" if self._is_terminal else f"{text}\n")
        self._stream.flush()

    def line(self, tally: Tally) -> str:
        """Return the progress line."""
        done, total = tally.seeds, self._total
        elapsed_s = self._clock() - self._begun_s
        rate = (done - self._at_begin) / elapsed_s if elapsed_s > 0 else 0.0
        left = f"{_span((total - done) / rate)} left" if rate and done < total else ""
        parts = [
            f"{done:,}/{total:,} seeds",
            f"{tally.failed} failed",
            f"{rate:.1f} seeds/s",
            f"{tally.speed:,.0f} virtual s per CPU s",
            left,
        ]
        return ", ".join(part for part in parts if part)

    def _show(self, tally: Tally) -> None:
        self._shown_s = self._clock()
        line = self.line(tally)
        if self._is_terminal:
            full = BAR_SIZE * tally.seeds // self._total if self._total else BAR_SIZE
            line = f"[{'#' * full}{'.' * (BAR_SIZE - full)}] {line}"
            # A line that wraps cannot be overwritten.
            self._stream.write("\r\033[K" + line[: shutil.get_terminal_size().columns - 1])
        else:
            self._stream.write(line + "\n")
        self._stream.flush()


def _span(seconds: float) -> str:
    """Format a duration in seconds, minutes or hours."""
    if seconds < 100:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 100 * 60 else f"{seconds / 3600:.1f} h"

"""Reports the progress of a transfer on standard error."""

import contextlib
import time
from collections.abc import Iterable, Iterator

from adapters.shared.command_line import print_stderr
from adapters.tools.compose.transfer.storage import megabytes

INTERVAL_S, INTERVAL_MAX_S = 2, 30
"""The time between two lines grows with the length of the copy."""


def report(text: str) -> None:
    """Print a line. A closed terminal or SSH session must not keep a host from undoing its steps."""
    with contextlib.suppress(OSError):
        print_stderr(text)


def with_progress(chunks: Iterable[bytes], size_bytes: int) -> Iterator[bytes]:
    """Pass the chunks of an archive on, given its estimated size."""
    started_s, due_s, copied_bytes = time.monotonic(), float(INTERVAL_S), 0
    for chunk in chunks:
        yield chunk
        copied_bytes += len(chunk)
        elapsed_s = time.monotonic() - started_s
        if elapsed_s >= due_s:
            percent = 100 * copied_bytes // max(size_bytes, copied_bytes)
            report(f"  {megabytes(copied_bytes)} ({percent}%), {megabytes(copied_bytes / elapsed_s)}/s")
            due_s = elapsed_s + min(max(INTERVAL_S, elapsed_s / 10), INTERVAL_MAX_S)

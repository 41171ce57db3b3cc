"""The loop with which commands wait for something that sends no notification."""

import itertools
import time
from collections.abc import Iterator


def polls(timeout_s: float, interval_s: float) -> Iterator[int]:
    """Yield the number of each poll from 0: the first at once, the others after a pause.

    It ends once a poll has finished after the timeout, so the code that follows the loop handles that.
    """
    deadline_s = time.monotonic() + timeout_s
    for number in itertools.count():
        yield number
        if time.monotonic() >= deadline_s:
            return
        time.sleep(interval_s)

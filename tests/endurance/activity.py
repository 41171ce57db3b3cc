"""Repeats one kind of work at a fixed rate on its own thread, and records its cost and its failures."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum

FAILURES_KEPT = 5
CATCH_UP_S = 2.0
"""After a longer stall, the missed repetitions are skipped."""


class Kind(StrEnum):
    """What an activity repeats."""

    CONNECTION = "connections"
    LOOKUP = "lookups"
    CONTAINER = "container starts"
    CHECK = "checks"
    REFERENCE = "reference connections"


@dataclass(slots=True)
class Activity:
    """Work that raises an exception if it fails."""

    name: str
    kind: Kind
    per_s: float
    work: Callable[[], object]
    count: int = 0
    cpu_s: float = 0
    """The thread's CPU time, which includes the kernel's forwarding of the packets that it sends."""
    failure_count: int = 0
    failures: list[str] = field(default_factory=list)

    def repeat(self, until: threading.Event) -> None:
        due_s = time.monotonic()
        while not until.wait(due_s - time.monotonic()):
            try:
                self.work()
            except Exception as error:  # any of them fails the run, and the thread must keep up the load
                self.failure_count += 1
                if len(self.failures) < FAILURES_KEPT:
                    self.failures.append(f"{time.strftime('%T')} {error!r}")
            self.count, self.cpu_s = self.count + 1, time.thread_time()
            due_s = max(due_s + 1 / self.per_s, time.monotonic() - CATCH_UP_S)


@contextmanager
def repeating(activities: Sequence[Activity]) -> Iterator[None]:
    """Repeat all activities for the duration of the block."""
    is_over = threading.Event()
    threads = [threading.Thread(target=activity.repeat, args=(is_over,)) for activity in activities]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        is_over.set()
        for thread in threads:
            thread.join()

"""Injects a known bug at run time, for tests of the simulator's failure reports. `tests/mutants` lists many more."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from core.persistence.pending_writes import Commit, PendingWrites


@contextmanager
def publish_before_durable() -> Iterator[None]:
    """Inside the `with` block, send each fact to the neighbours when it is written, before it is on disk."""
    persist = PendingWrites._persist

    def persist_and_publish(self: PendingWrites, commit: Commit) -> None:
        persist(self, commit)
        if commit.own is not None:
            self._context.store.join(commit.own)

    with patch.object(PendingWrites, "_persist", persist_and_publish):
        yield

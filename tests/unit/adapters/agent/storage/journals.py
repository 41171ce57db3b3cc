"""Test helpers for the journal (the agent's SQLite database): sample records, and waiting for commits.

Run as a script, it writes to a journal until it is killed.
"""

import queue
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from adapters.agent.storage.journal import Journal
from core.config import Recovered
from core.effects import Persist
from core.types import Instant, PeerName, Ticket
from crdt.fact import Change, Delta, Origin
from crdt.store import Store
from tests.support.timeouts import UNIT_TIMEOUT_S

ME = PeerName("7e:21:4a:70:2f:45")
WALL_CLOCK_S = 1_700_000_000
"""The wall-clock time in these tests, in seconds."""
HISTORY_SIZE = 1 << 20


def clock() -> Instant:
    """Return a fixed instant, independent of when the test runs."""
    return Instant(0, WALL_CLOCK_S * 1000 + 999)


class JournalHarness:
    """An open journal, its commit results, and an in-memory store that receives the same changes."""

    def __init__(
        self, path: Path, peer: PeerName = ME, at: Callable[[], Instant] = clock, history_size_max: int = 0
    ) -> None:
        self._posted: queue.Queue[Callable[[], None]] = queue.Queue()
        self.reports: list[tuple[Ticket, str | None]] = []
        self.journal: Journal
        self.recovered: Recovered
        self.at = at
        self.journal, self.recovered = Journal.open(
            path, peer, post=self._posted.put, clock=at, history_size_max=history_size_max
        )
        self.store = Store()
        for delta in self.recovered.streams:
            self.store.join(delta)
        self._last = 0

    @property
    def me(self) -> Origin:
        """Return the origin of this host's own fact stream."""
        return self.recovered.origin

    def submit(self, *deltas: Delta, dropped: Sequence[Origin] = (), sync: bool = True) -> Ticket:
        """Submit a commit without waiting for it."""
        self._last += 1
        ticket = Ticket(self._last)
        self.journal.submit(Persist(ticket, deltas, tuple(dropped), sync), self._done)
        return ticket

    def write_fact(self, key: str, body: bytes | None = b"body", origin: Origin | None = None) -> Delta:
        """Write a change to a fact stream, by default this host's own, and return its delta."""
        return self.store.write(origin or self.me, [Change(key, "kind.1", body)])

    def report(self) -> tuple[Ticket, str | None]:
        """Wait for the next commit result."""
        while not self.reports:
            self._posted.get(timeout=UNIT_TIMEOUT_S)()
        return self.reports.pop(0)

    def commit(self, *deltas: Delta, dropped: Sequence[Origin] = (), sync: bool = True) -> str | None:
        """Submit a commit, wait for it, and return its error, or None on success."""
        ticket = self.submit(*deltas, dropped=dropped, sync=sync)
        reported, error = self.report()
        assert reported == ticket
        return error

    def close(self) -> None:
        """Close the journal and collect the remaining commit results."""
        self.journal.close()
        while not self._posted.empty():
            self._posted.get()()

    def _done(self, ticket: Ticket, error: str | None) -> None:
        self.reports.append((ticket, error))


def store_of(recovered: Recovered) -> Store:
    """Return the recovered fact streams as a store."""
    store = Store()
    for delta in recovered.streams:
        store.join(delta)
    return store


def write_until_killed(path: Path) -> None:
    """Commit as fast as possible, and print the sequence number of our newest fact once it is confirmed."""
    harness = JournalHarness(path, history_size_max=HISTORY_SIZE)
    print("ready", harness.me.incarnation, flush=True)
    other = Origin("other", 1)
    number = 0
    while True:
        number += 1
        own = [harness.write_fact(f"key-{number % 7}", bytes(number % 5_000)) for _ in range(3)]
        remote = harness.write_fact(f"key-{number % 50}", b"x" if number % 3 else None, other)
        tickets = [harness.submit(delta, sync=index != 1) for index, delta in enumerate(own)]
        tickets.append(harness.submit(remote, sync=False))
        for ticket in tickets:
            assert harness.report() == (ticket, None)
        print(own[-1].head.seq, flush=True)


if __name__ == "__main__":
    write_until_killed(Path(sys.argv[1]))

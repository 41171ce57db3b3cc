"""Writes a history file at times that a test chooses."""

from pathlib import Path

from adapters.agent.storage.history import History
from adapters.agent.storage.history_reader import past
from core.effects import Persist
from core.types import Ticket
from crdt.fact import Change, Delta, Origin
from crdt.store import Store

OTHER = Origin("7e:00:00:00:00:02", 5)
MIB = 1024 * 1024


class Host:
    """A store whose every change is committed to a history, at times that the test chooses."""

    def __init__(self, path: Path, size_max: int = MIB) -> None:
        self.path = path
        self.size_max = size_max
        self.store = Store()
        self.last = 0
        self.snapshots = 0
        self.history = self.open(0)

    def streams(self) -> list[Delta]:
        self.snapshots += 1
        return [self.store.delta_for(origin, 0) for origin in self.store.origins()]

    def open(self, at_ms: int) -> History:
        self.history = History(self.path, self.streams, size_max=self.size_max)
        heads = {delta.origin: (delta.head.seq, delta.head.fingerprint) for delta in self.streams()}
        self.history.begin(heads, at_ms)
        return self.history

    def restart(self, at_ms: int) -> None:
        self.history.close()
        self.open(at_ms)

    def write_fact(self, at_ms: int, key: str, body: bytes | None = b"body", origin: Origin = OTHER) -> None:
        self.commit(at_ms, self.store.write(origin, [Change(key, "kind.1", body)]))

    def commit(self, at_ms: int, *deltas: Delta, dropped: tuple[Origin, ...] = ()) -> None:
        self.last += 1
        self.history.append([(at_ms, Persist(Ticket(self.last), deltas, dropped, sync=True))])

    def at(self, at_ms: int) -> Store:
        store = Store()
        for delta in past(self.path, at_ms).streams:
            store.join(delta)
        return store

"""A model of the journal, the database in which a host saves its state on disk.

Commits that arrive during a transaction are grouped into the next transaction. The contents are a `Store`, built with
the same merge function (`Store.join`) that gossip uses.

The model loses only what a real disk may lose:

- If the agent crashes during a transaction, the transaction is either written completely or lost.
- A power failure may also lose any number of the newest unsynced commits. The first lost commit may be partly written
  (torn). Recovery detects and drops that commit, as SQLite does with a WAL frame whose checksum is wrong.

As a fault, a disk can be set to ignore fsync. It then acknowledges commits that are only in its cache, so a power
failure can lose synced commits, too. No host can recover from that on its own.
"""

import random
from dataclasses import dataclass

from core.config import Recovered
from core.effects import Persist
from crdt.fact import Origin, StreamHead
from crdt.store import Corrupt, Equivocation, Joined, Stale, Store

TAIL_MAX = 4096
"""Number of unsynced commits that triggers a checkpoint, as in a real WAL."""
SECOND_LIFE = 2
"""The lowest incarnation after a wipe. The very first incarnation is 1."""
FULL, READ_ONLY = "no space left on device", "attempt to write a readonly database"


class BrokenJournal(Exception):
    """The replica wrote a journal that cannot be replayed."""


@dataclass(frozen=True, slots=True)
class Record:
    """One commit on disk."""

    persist: Persist
    is_torn: bool = False
    """Whether it was only partially written."""


class Disk:
    """The journal of one host."""

    def __init__(self, peer: str) -> None:
        self.is_full = False
        self.is_read_only = False
        self.is_stalled = False
        self.slow_us = 0
        """The maximum added latency of a transaction."""
        self.has_forgotten = False
        """Whether durable state was lost, and the agent has not restarted since."""
        self.lifetime = object()
        """Identifies the journal. It is replaced whenever durable state is lost."""
        self.torn_count = 0
        """Number of torn records that recovery dropped."""
        self._peer = peer
        self._first_lifetime = self.lifetime
        self._incarnation = 1
        self._synced = Store()
        self._backup = (1, Store())
        self._tail: list[Record] = []
        self._reached: dict[Origin, int] = {}
        self._waiting: list[Persist] = []
        self._in_progress: list[Persist] = []
        # While fsync is ignored: the data that is really durable, and the commits that were only acknowledged.
        self._platter: Store | None = None
        self._cache: list[Persist] = []

    # Writing.

    @property
    def is_busy(self) -> bool:
        """Return whether a transaction is in progress."""
        return bool(self._in_progress)

    @property
    def is_failing(self) -> bool:
        """Whether writes fail or are delayed."""
        return self.is_full or self.is_read_only or self.is_stalled or self.slow_us > 0

    @property
    def is_urgent(self) -> bool:
        """Return whether a queued commit requires fsync."""
        return any(persist.sync for persist in self._waiting)

    @property
    def has_waiting(self) -> bool:
        """Return whether any commit is queued."""
        return bool(self._waiting)

    def begin(self, persist: Persist) -> None:
        """Queue a commit for the next transaction."""
        self._waiting.append(persist)

    def write(self) -> bool:
        """Start a transaction with all queued commits, and return whether it will be synced."""
        assert not self._in_progress
        self._in_progress, self._waiting = self._waiting, []
        return any(persist.sync for persist in self._in_progress)

    def finish(self) -> list[tuple[Persist, str]]:
        """Complete the transaction. Return its commits, each with an error that is empty on success."""
        batch, self._in_progress = self._in_progress, []
        refusal = self._refusal()
        results = []
        for persist in batch:
            why = refusal or ("" if self._follows(persist, self._reached) else "an earlier commit failed")
            if not why:
                self._tail.append(Record(persist))
            results.append((persist, why))
        if any(persist.sync for persist in batch) or len(self._tail) > TAIL_MAX:
            self._checkpoint()
        return results

    # Reading.

    def head(self, origin: Origin) -> StreamHead | None:
        """Return the head of a stream that would survive a power failure, if the disk honours fsync."""
        return self._synced.head(origin)

    @property
    def synced(self) -> Store:
        """Return the store that would survive a power failure, if the disk honours fsync. Do not modify it."""
        return self._synced

    @property
    def backup(self) -> Store:
        """Return the store that a rollback would restore. Do not modify it."""
        return self._backup[1]

    def recover(self, clock_s: int) -> Recovered:
        """Return the state for a starting agent. An empty disk takes the incarnation from the wall clock."""
        assert not self._in_progress
        if not self._incarnation:
            self._incarnation = max(SECOND_LIFE, clock_s)
        self.has_forgotten = False
        self._checkpoint()
        store = self._synced
        incarnations = [origin.incarnation for origin in store.origins() if origin.peer == self._peer]
        origin = Origin(self._peer, max((self._incarnation, *incarnations)))
        return Recovered(origin, tuple(store.delta_for(held, 0) for held in store.origins()))

    # Faults.

    def crash(self, entropy: random.Random, *, power: bool) -> None:
        """Lose the writes that a process crash, or with `power` a power failure, may lose."""
        reached, batch = dict(self._reached), []
        if not self._refusal():
            batch = [Record(persist) for persist in self._in_progress if self._follows(persist, reached)]
        written = self._tail + batch
        kept = written if batch and entropy.random() < 0.5 else self._tail
        if power:
            kept = kept[: entropy.randint(0, len(kept))]
            if len(kept) < len(written) and entropy.random() < 0.5:
                kept = [*kept, Record(written[len(kept)].persist, is_torn=True)]
            if self._has_lost_cache(entropy):
                kept = []
        self._tail, self._waiting, self._in_progress = kept, [], []
        self._checkpoint()

    def repair(self) -> None:
        """Make the disk writable and fast again."""
        self.is_stalled = False
        self.is_full = self.is_read_only = False
        self.slow_us = 0

    def lie(self, is_lying: bool) -> None:
        """Start ignoring fsync, or flush the cache and honour it again."""
        if is_lying and self._platter is None:
            self._platter = self._synced.copy()
        elif not is_lying:
            self._platter, self._cache = None, []

    def back_up(self) -> None:
        """Take a backup of the synced state."""
        self._backup = (self._incarnation, self._synced.copy())

    def copied(self) -> Disk:
        """Return a new disk with the synced state of this one."""
        disk = Disk(self._peer)
        disk._incarnation, disk._synced = self._incarnation, self._synced.copy()
        disk.back_up()
        return disk

    def roll_back(self) -> None:
        """Restore the backup."""
        self._incarnation, synced = self._backup
        self._replace(synced.copy())

    def wipe(self) -> None:
        """Erase everything, so that the agent next starts as a new incarnation."""
        self._incarnation = 0
        self._replace(Store())

    # Helpers.

    def _refusal(self) -> str:
        if self.is_read_only:
            return READ_ONLY
        return FULL if self.is_full else ""

    def _follows(self, persist: Persist, reached: dict[Origin, int]) -> bool:
        """Return whether a commit follows the journal without a gap, which an earlier failed commit could leave.

        `reached` holds the sequence numbers of earlier unsynced commits, and is updated with those of this one.
        """
        own: dict[Origin, int] = {}
        for delta in persist.deltas:
            origin = delta.origin
            held = own.get(origin) or reached.get(origin)
            if held is None:
                head = self._synced.head(origin)
                held = 0 if head is None else head.seq
            if delta.since > held:
                return False
            own[origin] = max(held, delta.head.seq)
        reached.update(own)
        return True

    def _replace(self, synced: Store) -> None:
        self.has_forgotten, self.lifetime = True, object()
        self._synced = synced
        self._tail, self._waiting, self._in_progress = [], [], []
        self._reached.clear()
        if self._platter is not None:
            self._platter, self._cache = synced.copy(), []

    def _checkpoint(self) -> None:
        """Checkpoint the unsynced tail, up to the first torn record."""
        records, self._tail = self._tail, []
        self._reached.clear()
        for record in records:
            if record.is_torn:
                self.torn_count += 1
                return
            self._merge(self._synced, record.persist)
            if self._platter is not None:
                self._cache.append(record.persist)

    def _has_lost_cache(self, entropy: random.Random) -> bool:
        """Lose a random suffix of the acknowledged but cached commits, and return whether any were lost."""
        if self._platter is None:
            return False
        kept = entropy.randint(0, len(self._cache))
        is_lost = kept < len(self._cache)
        for persist in self._cache[:kept]:
            self._merge(self._platter, persist)
        self._synced, self._platter, self._cache = self._platter, self._platter.copy(), []
        if is_lost:
            self.has_forgotten, self.lifetime = True, object()
        return is_lost

    def _merge(self, store: Store, persist: Persist) -> None:
        for delta in persist.deltas:
            result = store.join(delta)
            if isinstance(result, Joined | Stale):
                continue
            is_fork = isinstance(result, Equivocation | Corrupt) and delta.origin.peer == self._peer
            if not is_fork or self.lifetime is self._first_lifetime:
                raise BrokenJournal(f"{self._peer}: journal cannot be replayed: {result}")
            # After a restore, the peers' version of this host's stream can follow a commit of its own with the same
            # number. The real journal keeps the first of two versions of equal length. It mixes others, and discards
            # that stream when it next opens, because the fingerprint is wrong.
            if isinstance(result, Corrupt):
                store.drop(delta.origin)
                self._incarnation = max(self._incarnation, delta.origin.incarnation + 1)
        for origin in persist.dropped:
            store.drop(origin)

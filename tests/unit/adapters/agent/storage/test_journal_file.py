"""Tests that a corrupt or foreign journal (the agent's SQLite database) is detected, moved aside and not used."""

import errno
import os
import random
import sqlite3
from pathlib import Path

import pytest

from adapters.agent.storage.journal_file import WAL_KEPT_SIZE, JournalError
from core.types import Instant, PeerName
from crdt.fact import Origin
from crdt.store import Store
from tests.unit.adapters.agent.storage.journals import ME, WALL_CLOCK_S, JournalHarness

OTHER = Origin("7e:00:00:00:00:02", 5)
THIRD = Origin("7e:00:00:00:00:03", 1)
USER_VERSION = slice(60, 64)
"""The byte range of `user_version` in the database header. Source: SQLite's file format, §1.3."""


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "data" / "journal.db"


def populate(path: Path, *, peer: PeerName = ME) -> Store:
    """Create a journal with fact streams of three origins, and return its contents."""
    harness = JournalHarness(path, peer)
    for index in range(40):
        body = f"own-{index:03}-".encode() * 20
        harness.submit(
            harness.write_fact(f"key-{index}", body), harness.write_fact(f"key-{index}", b"other-" * 30, OTHER)
        )
    harness.submit(harness.write_fact("key", b"third", THIRD))
    harness.close()
    return harness.store


def overwrite(path: Path, old: bytes, new: bytes) -> None:
    content = path.read_bytes()
    assert content.count(old) >= 1
    path.write_bytes(content.replace(old, new, 1))


def test_corrupt_stream_of_another_peer_is_dropped_and_can_be_stored_again(path: Path) -> None:
    store = populate(path)
    overwrite(path, b"third", b"thirD")
    harness = JournalHarness(path)
    (note,) = harness.journal.recovered_notes
    assert THIRD.peer in note
    assert harness.me == Origin(ME, WALL_CLOCK_S)
    assert harness.store.origins() == (OTHER, harness.me)
    assert harness.commit(store.delta_for(THIRD, 0)) is None
    harness.close()
    reopened = JournalHarness(path)
    assert reopened.store == store
    assert reopened.journal.recovered_notes == ()
    reopened.close()


def test_corrupt_own_stream_starts_a_new_incarnation(path: Path) -> None:
    store = populate(path)
    overwrite(path, b"own-007-", b"own-008-")
    harness = JournalHarness(path)
    lost, consequence = harness.journal.recovered_notes
    assert ME in lost
    assert "new incarnation" in consequence
    assert harness.me == Origin(ME, WALL_CLOCK_S + 1), "one more than the clock, whose value is already used"
    assert harness.store.origins() == (OTHER, THIRD)
    assert harness.store.stream(OTHER) == store.stream(OTHER)
    harness.close()
    assert JournalHarness(path).me == Origin(ME, WALL_CLOCK_S + 1)


def test_highest_own_incarnation_is_the_current_one(path: Path) -> None:
    harness = JournalHarness(path)
    new_origin = Origin(ME, harness.me.incarnation + 3)
    harness.commit(harness.write_fact("a"), harness.write_fact("a", b"2", new_origin))
    harness.close()
    reopened = JournalHarness(path)
    assert reopened.me == new_origin
    assert len(reopened.recovered.streams) == 2
    reopened.close()


@pytest.mark.parametrize(
    "change",
    [
        "seq = seq + 1",
        "floor = 1",
        "peer = '7e:21:4a:70:2f:44'",
        "incarnation = incarnation + 1",
        "incarnation = incarnation - 1",
        "incarnation = 4611686018427387904",
        "fingerprint = zeroblob(16)",
    ],
)
def test_corrupt_own_stream_head_starts_a_new_incarnation_close_to_the_old_one(path: Path, change: str) -> None:
    populate(path)
    with sqlite3.connect(path) as database:
        database.execute(f"UPDATE streams SET {change} WHERE peer = '{ME}'")
    database.close()
    harness = JournalHarness(path)
    assert "new incarnation" in harness.journal.recovered_notes[-1]
    assert WALL_CLOCK_S < harness.me.incarnation <= WALL_CLOCK_S + 2
    assert harness.store.origins() == (OTHER, THIRD)
    assert harness.commit(harness.write_fact("a")) is None
    harness.close()
    reopened = JournalHarness(path)
    assert reopened.me == harness.me
    assert reopened.store == harness.store
    reopened.close()


@pytest.mark.parametrize("content", [b"not a database at all" * 100, b"SQLite format 3\0" + bytes(84), b"\xff" * 8192])
def test_invalid_database_is_moved_aside_and_a_new_journal_is_created(path: Path, content: bytes) -> None:
    path.parent.mkdir(mode=0o700)
    path.write_bytes(content)
    harness = JournalHarness(path)
    (note,) = harness.journal.recovered_notes
    assert "was moved to journal.db.corrupt-1" in note
    assert path.with_name("journal.db.corrupt-1").read_bytes() == content
    assert harness.me == Origin(ME, WALL_CLOCK_S)
    assert harness.commit(harness.write_fact("a")) is None
    harness.close()
    path.write_bytes(content)
    second = JournalHarness(path)
    assert "journal.db.corrupt-2" in second.journal.recovered_notes[0]
    second.close()


@pytest.mark.parametrize("new", [b"checksum BLO\xff", b"checkSum BLOB", b"chequsum BLOB", b"checksum BLO("])
def test_journal_with_a_corrupt_schema_is_moved_aside(path: Path, new: bytes) -> None:
    populate(path)
    overwrite(path, b"checksum BLOB", new)
    harness = JournalHarness(path)
    assert "was moved to" in harness.journal.recovered_notes[0]
    assert harness.recovered.streams == ()
    assert harness.me == Origin(ME, WALL_CLOCK_S) or harness.me == Origin(ME, WALL_CLOCK_S + 1)
    harness.close()


def test_an_empty_file_is_a_new_journal(path: Path) -> None:
    path.parent.mkdir(mode=0o700)
    path.write_bytes(b"")
    harness = JournalHarness(path)
    assert harness.journal.recovered_notes == ()
    harness.close()


def test_the_journal_of_another_peer_is_set_aside(path: Path) -> None:
    populate(path, peer=PeerName("7e:00:00:00:00:99"))
    harness = JournalHarness(path)
    (note,) = harness.journal.recovered_notes
    assert f"it belongs to peer 7e:00:00:00:00:99, but this host is {ME}" in note
    assert harness.recovered.streams == ()
    harness.close()


def test_the_database_of_another_program_is_set_aside_whole(path: Path) -> None:
    path.parent.mkdir(mode=0o700)
    with sqlite3.connect(path) as database:
        database.execute("CREATE TABLE theirs (x)")
        database.execute("INSERT INTO theirs VALUES (42)")
    database.close()
    harness = JournalHarness(path)
    assert "another program" in harness.journal.recovered_notes[0]
    with sqlite3.connect(path.with_name("journal.db.corrupt-1")) as database:
        assert database.execute("SELECT x FROM theirs").fetchone() == (42,)
    database.close()
    harness.close()


def test_journal_with_a_newer_schema_is_refused_and_not_modified(path: Path) -> None:
    populate(path)
    with sqlite3.connect(path) as database:
        database.execute("PRAGMA user_version = 99")
    database.close()
    content = path.read_bytes()
    with pytest.raises(JournalError, match=r"written by a newer version \(schema 99"):
        JournalHarness(path)
    assert path.read_bytes() == content


def test_incarnation_increases_after_corruption_even_if_the_clock_went_back(path: Path) -> None:
    populate(path)
    size = path.stat().st_size
    with path.open("r+b") as file:
        # The last pages are lost, but the first ones, which hold our origin, survive.
        file.truncate(size - 8192)
    harness = JournalHarness(path, at=lambda: Instant(0, 5_000))
    assert "was moved to" in harness.journal.recovered_notes[0]
    assert harness.me.incarnation == WALL_CLOCK_S + 1
    harness.close()


@pytest.mark.parametrize("seed", range(60))
def test_only_intact_streams_are_recovered_after_random_corruption(path: Path, seed: int) -> None:
    rng = random.Random(seed)
    store = populate(path)
    intact = path.read_bytes()
    content = bytearray(intact)
    match seed % 3:
        case 0:
            for _ in range(rng.choice((1, 1, 10))):
                content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
        case 1:
            offset = rng.randrange(len(content))
            content[offset : offset + 512] = rng.randbytes(len(content[offset : offset + 512]))
        case 2:
            del content[rng.randrange(100, len(content)) :]
    # Keep the schema version intact: this test is not about journals of newer versions.
    content[USER_VERSION] = intact[USER_VERSION]
    path.write_bytes(content)
    harness = JournalHarness(path)
    for origin in harness.store.origins():
        assert harness.store.stream(origin) == store.stream(origin)
    assert harness.me.incarnation == WALL_CLOCK_S or harness.journal.recovered_notes
    if harness.me == Origin(ME, WALL_CLOCK_S) and not harness.journal.recovered_notes:
        assert harness.store == store
    assert harness.commit(harness.write_fact("after")) is None
    harness.close()


def test_log_is_preallocated(path: Path) -> None:
    harness = JournalHarness(path)
    harness.submit(harness.write_fact("key", b"value"))
    assert path.with_name("journal.db-wal").stat().st_size == WAL_KEPT_SIZE
    harness.close()


def test_journal_works_if_its_log_cannot_be_preallocated(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: int) -> None:
        raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))

    monkeypatch.setattr(os, "posix_fallocate", refuse)
    store = populate(path)
    harness = JournalHarness(path)
    assert harness.store == store
    harness.close()

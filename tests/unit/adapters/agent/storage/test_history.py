"""Tests the history database behind `weave at`: it returns past states, and corruption does not affect the agent."""

import random
import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.agent.storage import history as history_module
from adapters.agent.storage.history_reader import HistoryError, past
from adapters.agent.storage.journal import Journal
from core.effects import Persist
from core.types import Instant, Ticket
from crdt.fact import Change, Origin
from crdt.store import Store
from tests.support.feature_probes import sqlite_has_strict_tables
from tests.unit.adapters.agent.storage.histories import MIB, OTHER, Host
from tests.unit.adapters.agent.storage.journals import ME


def test_history_reproduces_the_store_at_any_past_time(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_module, "SEGMENTS", 64)
    rng = random.Random(5)
    snapshots = []
    origins = [OTHER, Origin(ME, 1), Origin(ME, 2)]
    for number in range(1, 900):
        origin = rng.choice(origins)
        if number % 97 == 0 and host.store.drop(origin):
            host.commit(number, dropped=(origin,))
        elif number % 31 == 0:
            # So many deletions that tombstones are discarded: the stream is sent in full, as to a lagging peer.
            gone = [Change(f"k{key}", "kind.1", None) for key in range(90)]
            host.store.write(origin, [*gone, Change("k1", "kind.1", b"again")])
            host.commit(number, host.store.delta_for(origin, 0))
        else:
            host.write_fact(number, f"k{rng.randrange(90)}", rng.choice((None, bytes(rng.randrange(200)))), origin)
        if number % 211 == 0:
            host.restart(number)
        snapshots.append((number, host.store.copy()))
    assert host.history.problem == ""
    with sqlite3.connect(host.path) as database:
        assert database.execute("SELECT count(*) FROM segments").fetchone()[0] > 2, "the history spans several segments"
    for number, store in rng.sample(snapshots, 40):
        assert host.at(number) == store, number


def test_restart_without_changes_starts_no_new_segment(host: Host) -> None:
    host.write_fact(10, "a")
    for at_ms in range(20, 30):
        host.restart(at_ms)
    with sqlite3.connect(host.path) as database:
        assert database.execute("SELECT count(*) FROM segments").fetchone()[0] == 1


def test_stream_dropped_and_received_again_in_one_batch_is_kept(host: Host) -> None:
    host.write_fact(10, "a")
    full_stream = host.store.delta_for(OTHER, 0)
    commits = (Persist(Ticket(1), (), (OTHER,), sync=True), Persist(Ticket(2), (full_stream,), (), sync=True))
    host.history.append([(20, commit) for commit in commits])
    assert host.at(25) == host.store
    host.restart(30)
    assert host.at(30) == host.store
    with sqlite3.connect(host.path) as database:
        assert database.execute("SELECT count(*) FROM segments").fetchone()[0] == 1


def test_journal_restored_from_a_backup_is_reported_as_a_gap(host: Host) -> None:
    host.write_fact(10, "a")
    old = host.store.copy()
    host.write_fact(20, "b")
    newer = host.store.copy()
    host.store = old
    host.restart(30)
    assert host.at(29) == newer
    assert "its journal was replaced" in past(host.path, 29).gap
    assert host.at(30) == old


def test_oldest_entries_are_pruned_at_the_size_limit(tmp_path: Path) -> None:
    host = Host(tmp_path / "history.db", size_max=64 * 1024)
    for number in range(1, 2_000):
        host.write_fact(number, f"k{number % 10}", bytes(200))
    with sqlite3.connect(host.path) as database:
        total = database.execute("SELECT sum(length(body)) FROM entries").fetchone()[0]
        oldest = database.execute("SELECT min(at_ms) FROM segments").fetchone()[0]
    assert 40 * 1024 < total < 70 * 1024
    assert oldest > 1_000
    with pytest.raises(HistoryError, match="begins"):
        past(host.path, oldest - 1)
    assert host.at(1_999) == host.store
    assert host.path.stat().st_size < 400 * 1024


def test_entries_older_than_seven_days_are_pruned(host: Host) -> None:
    day_ms = 86_400_000
    for day in range(20):
        host.write_fact(day * day_ms, f"k{day}")
    with sqlite3.connect(host.path) as database:
        oldest = database.execute("SELECT min(at_ms) FROM segments").fetchone()[0]
    assert oldest == (19 - 7) * day_ms


def test_store_larger_than_the_history_size_is_reported_as_a_problem(tmp_path: Path) -> None:
    host = Host(tmp_path / "history.db", size_max=4 * 1024)
    host.write_fact(1, "a", bytes(3_000))
    host.restart(2)
    host.store.write(OTHER, [Change("b", "kind.1", b"")])
    host.restart(3)
    assert "--history-size" in host.history.problem


def damage(path: Path) -> None:
    path.write_bytes(b"\xff" * 8192)


def make_foreign(path: Path) -> None:
    for suffix in ("", "-wal", "-shm"):
        path.with_name(path.name + suffix).unlink(missing_ok=True)
    with sqlite3.connect(path) as database:
        database.execute("CREATE TABLE theirs (x)")


def truncate(path: Path) -> None:
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 3])


@pytest.mark.parametrize("corrupt", [damage, make_foreign, truncate])
def test_corrupt_or_foreign_history_file_is_recreated(host: Host, corrupt: Callable[[Path], None]) -> None:
    host.write_fact(10, "a")
    host.history.close()
    corrupt(host.path)
    with pytest.raises(HistoryError):
        past(host.path, 10)
    host.open(20)
    host.write_fact(30, "b")
    assert host.at(30) == host.store
    with pytest.raises(HistoryError, match="begins"):
        past(host.path, 19)


def limit_disk(host: Host, *, free_pages: int) -> None:
    database = host.history._database
    assert database is not None
    pages = database.execute("PRAGMA page_count").fetchone()[0]
    database.execute(f"PRAGMA max_page_count = {pages + free_pages}")


def test_full_disk_leaves_a_gap_and_recording_resumes(host: Host) -> None:
    host.write_fact(10, "a")
    before = host.store.copy()
    limit_disk(host, free_pages=0)
    host.write_fact(20, "b", bytes(16_000))
    host.write_fact(25, "c", bytes(16_000))
    assert "full" in host.history.problem
    limit_disk(host, free_pages=100_000)
    host.write_fact(3_000, "d")
    assert host.history.problem == ""
    assert host.at(2_999) == before
    assert "full" in past(host.path, 2_999).gap
    assert host.at(3_000) == host.store


@pytest.mark.parametrize("retry_at_ms", [70_000, 5_000], ids=["a minute later", "clock set back"])
@pytest.mark.parametrize(
    ("size_max", "free_pages", "problem"), [(MIB // 4, 100_000, "--history-size"), (MIB, 0, "full")]
)
def test_failed_snapshot_is_not_repeated_for_every_commit(
    tmp_path: Path, size_max: int, free_pages: int, problem: str, retry_at_ms: int
) -> None:
    host = Host(tmp_path / "history.db", size_max=size_max)
    limit_disk(host, free_pages=free_pages)
    keys = [f"large{number}" for number in range(10)]
    host.commit(10_000, host.store.write(OTHER, [Change(key, "kind.1", bytes(16_000)) for key in keys]))
    before = host.snapshots
    for at_ms in range(10_000, 15_000, 50):
        host.write_fact(at_ms, "small", str(at_ms).encode())
        assert problem in host.history.problem
    assert host.snapshots == before + 1

    limit_disk(host, free_pages=100_000)
    host.commit(retry_at_ms, host.store.write(OTHER, [Change(key, "kind.1", None) for key in keys]))
    assert host.history.problem == ""
    assert host.at(retry_at_ms) == host.store


def test_journal_commits_are_also_written_to_the_history(tmp_path: Path) -> None:
    now_ms = 1_000
    journal, recovered = Journal.open(
        tmp_path / "journal.db",
        ME,
        post=lambda report: report(),
        clock=lambda: Instant(0, now_ms),
        history_size_max=MIB,
    )
    store = Store()
    delta = store.write(recovered.origin, [Change("a", "kind.1", b"1")])
    journal.submit(Persist(Ticket(1), (delta,), (), sync=True), lambda *_: None)
    journal.close()
    assert past(tmp_path / "history.db", now_ms).streams == (store.delta_for(recovered.origin, 0),)


def test_unwritable_history_is_reported_without_failing_the_journal(tmp_path: Path) -> None:
    (tmp_path / "history.db").mkdir()
    journal, _ = Journal.open(tmp_path / "journal.db", ME, post=lambda report: report(), history_size_max=MIB)
    assert journal.history_error.startswith("cannot write the history: ")
    journal.close()


def test_a_history_of_strict_tables_is_read_and_continued(tmp_path: Path) -> None:
    # Version 0.1.0 created STRICT tables.
    path = tmp_path / "history.db"
    if not sqlite_has_strict_tables():
        pytest.skip("this SQLite does not support STRICT tables")
    with sqlite3.connect(path) as database:
        for statement in history_module._SCHEMA:
            head, mark, options = statement.rpartition(")")
            strict = f"{head}{mark} STRICT{',' if options else ''}{options}"
            database.execute(strict if statement.startswith("CREATE TABLE") else statement)
        database.execute(f"PRAGMA application_id = {history_module.APPLICATION_ID}")
        database.execute("PRAGMA user_version = 1")
    database.close()
    host = Host(path)
    host.write_fact(10, "a")
    assert host.history.problem == ""
    assert host.at(10) == host.store

"""Tests the journal (the agent's SQLite database): confirmed commits survive a restart; failed ones leave no trace."""

import os
import random
import resource
import shutil
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from adapters.agent.storage import journal as module
from adapters.agent.storage.history_reader import past
from adapters.agent.storage.journal import Journal, JournalBusy
from adapters.agent.storage.journal_file import JournalError, JournalFile
from core.effects import Persist
from core.types import Instant, Ticket
from crdt.fact import Change, Delta, Origin
from crdt.store import Store
from crdt.stream import DELETIONS_KEPT_MAX
from tests.unit.adapters.agent.storage.journals import HISTORY_SIZE, ME, WALL_CLOCK_S, JournalHarness, clock, store_of

OTHER = Origin("7e:00:00:00:00:02", 5)
THIRD = Origin("7e:00:00:00:00:03", 1)
USER_VERSION = slice(60, 64)
"""The byte range of `user_version` in the database header. Source: SQLite's file format, §1.3."""


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "data" / "journal.db"


# Persistence.


def test_new_journal_is_empty_and_takes_its_incarnation_from_the_clock(path: Path) -> None:
    harness = JournalHarness(path)
    assert harness.recovered.origin == Origin(ME, WALL_CLOCK_S)
    assert harness.recovered.streams == ()
    assert harness.journal.recovered_notes == ()
    harness.close()
    reopened = JournalHarness(path, at=lambda: Instant(0, 2 * WALL_CLOCK_S * 1000))
    assert reopened.me == harness.me, "an incarnation lasts as long as its journal"
    reopened.close()


def test_confirmed_commits_are_recovered_after_a_restart(path: Path) -> None:
    harness = JournalHarness(path)
    assert (
        harness.commit(
            harness.write_fact("a", b"1"), harness.write_fact("b", b"2"), harness.write_fact("x", b"3", OTHER)
        )
        is None
    )
    assert harness.commit(harness.write_fact("a", None)) is None
    assert harness.commit(harness.write_fact("x", b"4", OTHER), sync=False) is None
    harness.close()
    reopened = JournalHarness(path)
    assert reopened.store == harness.store
    assert reopened.recovered.streams == tuple(harness.store.delta_for(origin, 0) for origin in harness.store.origins())
    reopened.close()


def test_dropped_stream_is_deleted_and_can_be_stored_again(path: Path) -> None:
    harness = JournalHarness(path)
    first = harness.write_fact("x", b"1", OTHER)
    harness.commit(first, harness.write_fact("y", b"2", THIRD))
    harness.commit(dropped=(OTHER, Origin("nobody", 1)))
    harness.close()
    reopened = JournalHarness(path)
    assert reopened.store.origins() == (THIRD,)
    assert reopened.commit(first) is None
    reopened.close()
    assert JournalHarness(path).store.origins() == (OTHER, THIRD)


def test_full_stream_replaces_the_stored_one(path: Path) -> None:
    writer, harness = Store(), JournalHarness(path)
    harness.commit(writer.write(OTHER, [Change(f"gone-{index}", "k", b"") for index in range(200)]))
    for index in range(200):
        writer.write(OTHER, [Change(f"gone-{index}", "k", None)])
    full_stream = writer.delta_for(OTHER, 100)
    assert full_stream.since == 0
    assert harness.commit(full_stream) is None
    harness.close()
    assert store_of(JournalHarness(path).recovered) == writer


@pytest.mark.parametrize("seed", range(12))
def test_journal_matches_an_in_memory_store_after_random_deltas(path: Path, seed: int) -> None:
    rng = random.Random(seed)
    harness = JournalHarness(path)
    origins = (harness.me, OTHER, THIRD)
    writers, store = Store(), Store()
    for origin in origins:
        writers.write(origin, [Change("first", "k", b"")])
    for _ in range(6 * DELETIONS_KEPT_MAX):
        deltas: list[Delta] = []
        dropped: list[Origin] = []
        for _ in range(rng.randint(1, 3)):
            origin = rng.choice(origins)
            # Use enough deletions to raise the floors.
            body = rng.choice((None, None, None, b"", b"body", bytes(3_000)))
            writers.write(origin, [Change(f"key-{rng.randint(0, 300)}", "k", body)])
            head = store.head(origin)
            known = 0 if head is None else head.seq
            deltas.append(writers.delta_for(origin, rng.choice((known, known, known // 2, 0))))
            store.join(deltas[-1])
        if rng.random() < 0.05:
            dropped.append(OTHER)
            store.drop(OTHER)
        harness.submit(*deltas, dropped=dropped, sync=rng.random() < 0.3)
    harness.close()
    assert all(error is None for _, error in harness.reports)
    assert max(writers.delta_for(origin, 0).head.floor for origin in origins) > 0
    assert JournalHarness(path).store == store


def test_tombstones_below_the_floor_are_discarded(path: Path) -> None:
    harness = JournalHarness(path)
    for index in range(2 * DELETIONS_KEPT_MAX):
        harness.submit(
            harness.write_fact(f"key-{index}"), harness.write_fact(f"key-{index}", None), harness.write_fact("other")
        )
    harness.close()
    assert harness.store.delta_for(harness.me, 0).head.floor > 0
    reopened = JournalHarness(path)
    assert reopened.journal.recovered_notes == ()
    assert reopened.store == harness.store
    reopened.close()


def test_duplicate_and_outdated_deltas_change_nothing(path: Path) -> None:
    harness = JournalHarness(path)
    first, second = harness.write_fact("a"), harness.write_fact("b")
    for delta in (first, second, second, first):
        assert harness.commit(delta) is None
    harness.close()
    assert JournalHarness(path).store == harness.store


def test_commit_writes_only_the_changed_rows(path: Path) -> None:
    harness = JournalHarness(path)
    harness.commit(harness.store.write(harness.me, [Change(f"key-{index}", "k", b"body") for index in range(5_000)]))
    database = harness.journal._file._database
    before = database.total_changes
    harness.commit(harness.write_fact("key-7", b"new"))
    assert database.total_changes - before <= 3
    harness.close()


# Ordering and timing.


def test_commits_are_confirmed_in_order_synced_or_not(path: Path) -> None:
    harness = JournalHarness(path)
    tickets = [harness.submit(harness.write_fact(f"key-{index}"), sync=index % 3 == 0) for index in range(100)]
    assert [harness.report() for _ in tickets] == [(ticket, None) for ticket in tickets]
    harness.close()


def test_queued_commits_are_batched_into_one_transaction(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    batches: list[int] = []
    release = threading.Event()
    commit = JournalFile.commit

    def slow(self: JournalFile, persists: list[Persist]) -> list[str | None]:
        assert release.wait(20)
        batches.append(len(persists))
        return commit(self, persists)

    monkeypatch.setattr(JournalFile, "commit", slow)
    harness = JournalHarness(path)
    for index in range(50):
        harness.submit(harness.write_fact(f"key-{index}"))
    release.set()
    harness.close()
    assert sum(batches) == 50
    assert len(batches) <= 2
    assert len(harness.reports) == 50


def test_unsynced_commits_wait_to_be_batched_with_a_synced_one(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    batches: list[int] = []
    commit = JournalFile.commit

    def counted(self: JournalFile, persists: list[Persist]) -> list[str | None]:
        batches.append(len(persists))
        return commit(self, persists)

    monkeypatch.setattr(JournalFile, "commit", counted)
    monkeypatch.setattr(module, "UNSYNCED_WAIT_S", 20.0)
    harness = JournalHarness(path)
    for number in range(10):
        for index in range(3):
            harness.submit(harness.write_fact(f"key-{index}-{number}"), sync=index == 2)
            for _ in range(50):
                # Give the writer thread every chance to commit too early.
                os.sched_yield()
        for _ in range(3):
            harness.report()
    harness.close()
    assert batches == [3] * 10


def test_only_synced_commits_use_synchronous_full(path: Path) -> None:
    harness = JournalHarness(path)
    statements: list[str] = []
    harness.journal._file._database.set_trace_callback(statements.append)
    harness.commit(harness.write_fact("a"), sync=False)
    assert statements[0] == "PRAGMA synchronous = NORMAL"
    statements.clear()
    harness.commit(harness.write_fact("b"), sync=True)
    assert statements[0] == "PRAGMA synchronous = FULL"
    assert harness.journal._file._database.execute("PRAGMA journal_mode").fetchone() == ("wal",)
    harness.close()


def test_close_flushes_pending_commits(path: Path) -> None:
    harness = JournalHarness(path)
    for index in range(20):
        harness.submit(harness.write_fact(f"key-{index}"), sync=False)
    harness.close()
    harness.close()
    assert len(harness.reports) == 20
    assert JournalHarness(path).store == harness.store


def test_commits_are_written_even_if_the_event_loop_is_closed(path: Path) -> None:
    def closed(_: object) -> None:
        raise RuntimeError("Event loop is closed")

    journal, recovered = Journal.open(path, ME, post=closed, clock=clock)
    store = Store()
    for number in (1, 2):
        delta = store.write(recovered.origin, [Change(f"key-{number}", "k", b"")])
        journal.submit(Persist(Ticket(number), (delta,), (), True), lambda *_: None)
    journal.close()
    assert JournalHarness(path).store == store


def test_writer_thread_exception_is_raised_in_the_event_loop(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(*_: object) -> None:
        raise AssertionError("a bug")

    monkeypatch.setattr(JournalFile, "commit", broken)
    harness = JournalHarness(path)
    harness.submit(harness.write_fact("a"))
    with pytest.raises(AssertionError, match="a bug"):
        harness.report()
    harness.close()


# Failed commits.


def test_commits_beyond_the_queue_limit_fail_and_are_reported_in_order(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    release = threading.Event()
    commit = JournalFile.commit
    monkeypatch.setattr(JournalFile, "commit", lambda self, persists: release.wait(20) and commit(self, persists))
    monkeypatch.setattr(module, "QUEUE_SIZE_MAX", 10_000)
    harness = JournalHarness(path)
    tickets = [harness.submit(harness.write_fact(f"key-{index}", bytes(1_500), OTHER)) for index in range(12)]
    release.set()
    reports = [harness.report() for _ in tickets]
    assert [ticket for ticket, _ in reports] == tickets
    refused = [error for _, error in reports if error is not None]
    assert 2 <= len(refused) < 12
    assert "the disk is too slow or not responding" in refused[0]
    assert harness.commit(harness.store.delta_for(OTHER, 0)) is None, "the queue has room again"
    harness.close()


def test_commit_with_a_sequence_gap_fails_atomically_without_affecting_its_batch(path: Path) -> None:
    harness = JournalHarness(path)
    harness.commit(harness.write_fact("a"))
    harness.write_fact("lost")
    late = harness.write_fact("b")
    ahead = harness.submit(harness.write_fact("x", b"1", OTHER), sync=False)
    gap = harness.submit(harness.write_fact("y", b"1", THIRD), late)
    after = harness.submit(harness.write_fact("x", b"2", OTHER))
    reports = dict(harness.report() for _ in range(3))
    assert reports[ahead] is None
    assert reports[after] is None
    error = reports[gap]
    assert error is not None
    assert f"facts 2 to 2 of {ME} are missing" in error
    harness.close()
    reopened = JournalHarness(path)
    head = reopened.store.head(reopened.me)
    assert head is not None
    assert head.seq == 1
    assert reopened.store.origins() == (OTHER, reopened.me), "the failed commit left no partial state"
    assert reopened.commit(harness.store.delta_for(harness.me, 1)) is None
    reopened.close()


def test_write_error_is_reported_and_the_next_commit_succeeds(path: Path) -> None:
    harness = JournalHarness(path)
    harness.commit(harness.write_fact("a"))
    used_size = len(path.with_name("journal.db-wal").read_bytes().rstrip(b"\0"))
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (used_size, hard))
    try:
        large = harness.write_fact("b", bytes(16_000))
        error = harness.commit(large)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert error is not None
    assert error.startswith(f"journal {path}: disk I/O error")
    assert str(path.parent) in error
    assert harness.commit(large) is None
    harness.close()
    assert JournalHarness(path).store == harness.store


def test_failed_commit_is_rolled_back_and_does_not_block_later_ones(path: Path) -> None:
    harness = JournalHarness(path)
    harness.commit(harness.write_fact("a"))
    # This error makes SQLite keep the transaction open.
    harness.journal._file._database.execute(
        "CREATE TEMP TRIGGER t BEFORE INSERT ON main.facts WHEN new.key = 'bad' BEGIN SELECT RAISE(ABORT, 'no'); END"
    )
    good, bad = harness.write_fact("x", b"1", OTHER), harness.write_fact("bad", b"1", THIRD)
    error = harness.commit(good, bad)
    assert error is not None
    assert "SQLITE_CONSTRAINT" in error
    assert harness.commit(harness.write_fact("b")) is None
    harness.close()
    reopened = JournalHarness(path)
    assert reopened.store.stream(reopened.me) == harness.store.stream(harness.me)
    assert reopened.store.origins() == (reopened.me,)
    reopened.close()


FULL_DISK = """
import sys
from pathlib import Path
from tests.unit.adapters.agent.storage.journals import HISTORY_SIZE, JournalHarness
path = Path(sys.argv[1]) / "journal.db"
harness = JournalHarness(path)
assert harness.commit(harness.write_fact("a", bytes(1000))) is None
ballast = path.with_name("ballast")
with ballast.open("wb", buffering=0) as file:
    try:
        while file.write(bytes(4096)):
            pass
    except OSError:
        pass
large = harness.write_fact("b", bytes(16000))
print(harness.commit(large))
print(harness.commit(large))
ballast.unlink()
print(harness.commit(large))
harness.close()
print(JournalHarness(path).store == harness.store)
"""


def can_mount() -> bool:
    return shutil.which("unshare") is not None and not subprocess.call(
        ["unshare", "-rm", "mount", "-t", "tmpfs", "none", "/mnt"], stderr=subprocess.DEVNULL
    )


@pytest.mark.skipif(not can_mount(), reason="neither root nor user namespaces: cannot mount a small tmpfs")
def test_full_disk_is_reported_with_advice_and_commits_resume_once_space_is_free(tmp_path: Path) -> None:
    command = f'mount -t tmpfs -o size=256k none {tmp_path} && exec "$@"'
    run = subprocess.run(
        ["unshare", "-rm", "sh", "-c", command, "-", sys.executable, "-c", FULL_DISK, str(tmp_path)],
        cwd=Path(__file__).parents[5],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert run.stderr == ""
    text = f"journal {tmp_path}/journal.db: no space left on device; free space under {tmp_path}"
    assert run.stdout.splitlines() == [text, text, "None", "True"]


# Crashes.


@pytest.mark.parametrize("lines", [1, 2, 15, 60])
def test_sigkill_loses_no_confirmed_commit(path: Path, lines: int) -> None:
    script = Path(__file__).with_name("journals.py")
    with subprocess.Popen(
        [sys.executable, str(script), str(path)],
        stdout=subprocess.PIPE,
        text=True,
        env={"PYTHONPATH": str(script.parents[4])},
    ) as child:
        assert child.stdout is not None
        incarnation = int(child.stdout.readline().split()[1])
        for _ in range(lines):
            child.stdout.readline()
        child.kill()
        # Confirmations that the child printed just before it was killed count as well.
        printed = [line for line in child.stdout.read().split("\n")[:-1] if line]
    confirmed = int(printed[-1]) if printed else 3 * lines
    harness = JournalHarness(path, history_size_max=HISTORY_SIZE)
    assert harness.journal.recovered_notes == ()
    assert past(path.with_name("history.db"), harness.at().wall_ms).streams == harness.recovered.streams
    assert harness.me == Origin(ME, incarnation)
    head = harness.store.head(harness.me)
    assert head is not None
    assert head.seq >= confirmed >= 3 * lines
    assert harness.commit(harness.write_fact("after")) is None
    harness.close()


# Locking and permissions.


def test_second_agent_cannot_open_a_locked_journal(path: Path) -> None:
    harness = JournalHarness(path)
    with pytest.raises(JournalBusy) as caught:
        JournalHarness(path)
    assert str(path) in str(caught.value)
    assert "stop that agent first" in str(caught.value)
    harness.close()
    JournalHarness(path).close()


def test_journal_files_are_accessible_only_to_their_owner(path: Path) -> None:
    harness = JournalHarness(path)
    harness.commit(harness.write_fact("a"))
    assert path.parent.stat().st_mode & 0o777 == 0o700
    files = sorted(path.parent.iterdir())
    assert [file.name for file in files] == ["journal.db", "journal.db-shm", "journal.db-wal", "journal.db.lock"]
    assert {file.stat().st_mode & 0o777 for file in files} == {0o600}
    harness.close()


def test_unusable_journal_path_is_reported_with_advice(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(JournalError, match=r"cannot open .*: file exists; the directory must be writable"):
        JournalHarness(tmp_path / "file" / "journal.db")
    (tmp_path / "dir.db").mkdir()
    with pytest.raises(JournalError, match="is a directory; it must be a writable file"):
        JournalHarness(tmp_path / "dir.db")

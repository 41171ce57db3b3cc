"""Tests that the agent's database is compatible with version 0.1.0, and with SQLite versions without STRICT tables."""

import sqlite3
from pathlib import Path

import pytest

from adapters.agent.storage import sqlite_tables as tables
from adapters.agent.storage.journal_file import _SCHEMA
from adapters.agent.storage.sqlite_tables import ignore_strict, without_strict
from tests.support.feature_probes import sqlite_has_strict_tables
from tests.unit.adapters.agent.storage.journals import JournalHarness

SCHEMA_0_1_0 = (
    "CREATE TABLE self (peer TEXT NOT NULL, incarnation INTEGER NOT NULL, checksum BLOB NOT NULL) STRICT",
    "CREATE TABLE streams (id INTEGER PRIMARY KEY, peer TEXT NOT NULL, incarnation INTEGER NOT NULL, "
    "seq INTEGER NOT NULL, floor INTEGER NOT NULL, fingerprint BLOB NOT NULL, checksum BLOB NOT NULL, "
    "UNIQUE (peer, incarnation)) STRICT",
    "CREATE TABLE facts (stream INTEGER NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, kind TEXT NOT NULL, "
    "body BLOB, PRIMARY KEY (stream, key)) STRICT, WITHOUT ROWID",
    "CREATE INDEX deletions ON facts (stream, seq) WHERE body IS NULL",
)
"""The schema of the journals that releases up to 0.17.0 have created."""
requires_strict = pytest.mark.skipif(not sqlite_has_strict_tables(), reason="this SQLite lacks STRICT tables")


def statements(path: Path) -> list[str]:
    with sqlite3.connect(path) as database:
        schema = [sql for (sql,) in database.execute("SELECT sql FROM sqlite_master WHERE sql IS NOT NULL")]
    database.close()
    return sorted(schema)


def test_schema_equals_that_of_0_1_0_without_strict() -> None:
    assert tuple(map(without_strict, SCHEMA_0_1_0)) == _SCHEMA
    assert tuple(map(without_strict, _SCHEMA)) == _SCHEMA


@requires_strict
def test_journal_survives_an_sqlite_downgrade(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "journal.db"
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("adapters.agent.storage.journal_file._SCHEMA", SCHEMA_0_1_0)
        harness = JournalHarness(path)
    assert harness.commit(harness.write_fact("a")) is None
    harness.close()
    assert statements(path) == sorted(SCHEMA_0_1_0)
    monkeypatch.setattr(tables, "STRICT_SINCE", (99, 0))
    reopened = JournalHarness(path)
    assert reopened.journal.recovered_notes == ()
    assert reopened.store == harness.store
    assert reopened.commit(reopened.write_fact("b")) is None
    reopened.close()
    assert statements(path) == sorted(_SCHEMA)


def test_database_of_another_application_is_not_modified(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "STRICT_SINCE", (99, 0))
    path = tmp_path / "a.db"
    with sqlite3.connect(path) as database:
        database.execute("CREATE TABLE theirs (x CHECK (x != ' STRICT'))")
    database.close()
    before = path.read_bytes()
    ignore_strict(path, 5)
    assert path.read_bytes() == before


@pytest.mark.parametrize(
    "change",
    ["key = x'00'", "kind = 5", "body = 'text'", "seq = 'nine'", "seq = 1.5"],
)
def test_wrong_column_types_are_detected_without_strict_tables(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str
) -> None:
    monkeypatch.setattr(tables, "STRICT_SINCE", (99, 0))
    path = tmp_path / "journal.db"
    harness = JournalHarness(path)
    assert harness.commit(harness.write_fact("a")) is None
    harness.close()
    with sqlite3.connect(path) as database:
        database.execute(f"UPDATE facts SET {change}")
    database.close()
    reopened = JournalHarness(path)
    assert "checksum mismatch" in reopened.journal.recovered_notes[0]
    assert reopened.store.origins() == ()
    reopened.close()

"""Reads from the journal without locking or changing it, for decisions that come before the agent opens it."""

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import quote

JOURNAL_FILE = "journal.db"


# Any: the types of SQLite's columns.
def query_journal(data: Path, query: str, *values: str) -> list[Any]:
    """Return the rows of a query; none if the journal is missing or damaged, which `Journal.open` reports."""
    try:
        with closing(sqlite3.connect(f"file:{quote(str(data / JOURNAL_FILE))}?mode=ro", uri=True)) as database:
            return database.execute(query, values).fetchall()
    except sqlite3.Error:
        return []

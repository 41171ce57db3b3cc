"""Writes a journal with policies, in the agent's schema."""

import sqlite3
from contextlib import closing
from pathlib import Path

from adapters.agent.storage.journal_file import _SCHEMA
from adapters.shared.journal_query import JOURNAL_FILE
from core.facts.keys import policy_key
from core.facts.types import PolicyRecord, put


def write_journal(data: Path, *policies: str, removed: str = "") -> None:
    """One host has applied the policies, each `NAMESPACE/NAME`, and another has removed one of them."""
    (data / JOURNAL_FILE).unlink(missing_ok=True)
    with closing(sqlite3.connect(data / JOURNAL_FILE)) as database, database:
        for statement in _SCHEMA:
            database.execute(statement)
        database.execute("INSERT INTO self VALUES ('1', 1, x'')")
        for stream, names, document in ((1, policies, "{}"), (2, filter(None, [removed]), "")):
            database.execute("INSERT INTO streams VALUES (?, ?, 1, 1, 0, x'', x'')", (stream, str(stream)))
            for name in names:
                fact = put(policy_key(*name.split("/")), PolicyRecord(stream, document, "root", 0))
                database.execute("INSERT INTO facts VALUES (?, ?, 1, ?, ?)", (stream, fact.key, fact.kind, fact.body))

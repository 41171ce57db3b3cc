"""Reads which release has last run on this host from its journal, without changing or locking that."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

from adapters.shared.peer_name import JOURNAL_FILE
from core.facts.keys import peer_key
from core.facts.types import PeerRecord, parse

QUERY = (
    "SELECT kind, body FROM facts JOIN streams ON stream = id JOIN self USING (peer) "
    "WHERE key = ? AND body IS NOT NULL ORDER BY streams.incarnation DESC"
)


def version_of_last_writer(data: Path) -> str:
    """Return the version that this host has last published; empty if the journal is missing or damaged."""
    try:
        with closing(sqlite3.connect(f"file:{quote(str(data / JOURNAL_FILE))}?mode=ro", uri=True)) as database:
            rows = database.execute(QUERY, (peer_key(),)).fetchall()
    except sqlite3.Error:
        return ""
    records = (parse(kind, body) for kind, body in rows if isinstance(body, bytes))
    return next((record.version for record in records if isinstance(record, PeerRecord)), "")

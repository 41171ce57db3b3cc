"""Reads what this host has last published, before the agent opens its journal."""

from pathlib import Path

from adapters.shared.journal_query import query_journal
from core.facts.types import Body, parse

QUERY = (
    "SELECT kind, body FROM facts JOIN streams ON stream = id JOIN self USING (peer) "
    "WHERE key = ? AND body IS NOT NULL ORDER BY streams.incarnation DESC"
)


def own_record[RecordT: Body](data: Path, key: str, kind: type[RecordT]) -> RecordT | None:
    """Return this host's newest fact under a key; None if it has none, or the journal is missing or damaged."""
    records = (parse(name, body) for name, body in query_journal(data, QUERY, key) if isinstance(body, bytes))
    return next((record for record in records if isinstance(record, kind)), None)

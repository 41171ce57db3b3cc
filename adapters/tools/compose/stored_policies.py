"""Reads the names of the policies from the journal, for the ways out of weavenet that must work without an agent."""

import os

from adapters.shared.journal_query import query_journal
from adapters.shared.last_launch import data_directory
from core.facts.keys import POLICY_PREFIX
from core.facts.record_register import RecordRegister
from core.facts.types import PolicyRecord, parse
from core.types import PeerName

QUERY = (
    "SELECT key, peer, kind, body FROM facts JOIN streams ON stream = id "
    "WHERE kind LIKE 'policy.%' AND body IS NOT NULL ORDER BY key, incarnation"
)


def stored_policies() -> list[str] | None:
    """Return the policies as `weave policy ls` names them; None without a journal that this user can read."""
    data = data_directory(os.environ)
    if not query_journal(data, "SELECT peer FROM self"):
        return None
    records: dict[str, dict[PeerName, PolicyRecord]] = {}
    for key, peer, kind, body in query_journal(data, QUERY):
        # A key without a name has the labels of a namespace.
        if not key.endswith("/") and isinstance(record := parse(kind, body), PolicyRecord):
            records.setdefault(key, {})[peer] = record
    in_force = {key: RecordRegister(by_peer).in_force for key, by_peer in records.items()}
    keys = (key for key, record in in_force.items() if record is not None and record.document)
    return [key.removeprefix(POLICY_PREFIX).removeprefix("/") for key in keys]

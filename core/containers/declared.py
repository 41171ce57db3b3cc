"""Reads the hosts' declarations about Compose projects from the facts, for the view of projects and for DNS."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from core.context import Context
from core.facts.index import FactIndex
from core.facts.keys import peer_key, project_key, read_project_key
from core.facts.types import PeerRecord, ProjectRecord
from core.types import PeerName


def project_records(facts: FactIndex, hosts: Collection[PeerName]) -> dict[str, dict[PeerName, ProjectRecord]]:
    """Return the records of some hosts by project. After a downgrade, a host no longer updates them."""
    records: dict[str, dict[PeerName, ProjectRecord]] = {}
    for peer, key, record in facts.all(ProjectRecord):
        writer = facts.get(peer, peer_key(), PeerRecord)
        if peer in hosts and writer is not None and writer.version == record.version:
            records.setdefault(read_project_key(key), {})[peer] = record
    return records


def is_declared(context: Context, project: str) -> bool:
    """Return whether `weave compose-up` has placed a project on this host."""
    return bool(project) and context.facts.get(context.me, project_key(project), ProjectRecord) is not None


def placed_pairs(record: ProjectRecord) -> list[tuple[str, str]]:
    """Return each service of a declaration with the nickname of each of its hosts."""
    return [(service, host) for service, _, host in (text.partition(" ") for text in record.placement)]


def hosts_by_name(
    facts: FactIndex, records: Mapping[PeerName, ProjectRecord], hosts: Sequence[PeerName]
) -> dict[str, PeerName]:
    """Return the host that each nickname means in the declarations of one project; of several, the first.

    A renamed host is still found by the name under which it has declared.
    """
    if not records:
        return {}
    declared = {records[peer].host: peer for peer in reversed(hosts) if peer in records and records[peer].host}
    writers = ((peer, facts.get(peer, peer_key(), PeerRecord)) for peer in reversed(hosts))
    return {record.nickname: peer for peer, record in writers if record is not None} | declared

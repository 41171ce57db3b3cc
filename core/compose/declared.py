"""Reads the hosts' declarations about Compose projects from the facts, for the view of projects and for DNS."""

from collections.abc import Collection, Mapping, Sequence

from core.facts.index import FactIndex
from core.facts.keys import peer_key, read_project_key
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


def placed_pairs(record: ProjectRecord) -> list[tuple[str, str]]:
    """Return each service of a declaration with the nickname of each of its hosts."""
    return [(service, host) for service, _, host in (text.partition(" ") for text in record.placement)]


def hosts_by_name(
    facts: FactIndex, records: Mapping[PeerName, ProjectRecord], hosts: Sequence[PeerName]
) -> dict[str, list[PeerName]]:
    """Return the hosts that each nickname may mean in the declarations of one project, those that have declared first.

    A reinstalled host shares its nickname with its predecessor until that is removed. No clock shows which is newer,
    but only the successor can have seen the other one unreachable (`ProjectRecord.replaces`). Several hosts remain if
    that does not decide it.
    """
    if not records:
        return {}
    return {name: _not_replaced(peers, records) for name, peers in namesakes(facts, records, hosts).items()}


def namesakes(
    facts: FactIndex, records: Mapping[PeerName, ProjectRecord], hosts: Sequence[PeerName]
) -> dict[str, list[PeerName]]:
    """Group hosts by nickname. A renamed host is still found by the name under which it has declared."""
    declared = {peer: records[peer].host for peer in hosts if peer in records and records[peer].host}
    groups: dict[str, list[PeerName]] = {}
    for peer, name in declared.items():
        groups.setdefault(name, []).append(peer)
    taken = frozenset(groups)
    for peer in hosts:
        writer = facts.get(peer, peer_key(), PeerRecord)
        if writer is not None and not (peer in declared and writer.nickname in taken):
            groups.setdefault(writer.nickname, []).append(peer)
    return groups


def _not_replaced(peers: list[PeerName], records: Mapping[PeerName, ProjectRecord]) -> list[PeerName]:
    """Return the hosts that no other of them replaces; all of them if they replace each other."""
    replaced = {other for peer in peers if peer in records for other in records[peer].replaces}
    return [peer for peer in peers if peer not in replaced] or peers

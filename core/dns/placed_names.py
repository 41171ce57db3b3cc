"""Decides whose names stay resolvable while their host is unreachable. `core.dns.zone` calls it.

A proxy that starts while a home line is down must not be told that its upstream does not exist. That is safe only for a
service that this host's own declaration places on the unreachable host: after a forced move, no write may reach the
abandoned database when its host returns. For the same reason, a nickname that may mean several hosts means none here.
"""

from core.compose.declared import hosts_by_name, placed_pairs, project_records
from core.context import Context
from core.facts.derived import Memo
from core.facts.types import ProjectRecord
from core.types import PeerName


class PlacedNames:
    """The services that this host's declarations place on other members."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._current = Memo(context.facts, self._read)
        self._placed: frozenset[tuple[PeerName, str, str]] = frozenset()

    def includes(self, peer: PeerName, project: str, service: str) -> bool:
        """Return whether a service is placed on a member."""
        return (peer, project, service) in self._placed

    def refresh(self) -> list[PeerName]:
        """Process changed facts; return the hosts for which the answer has changed."""
        before, self._placed = self._placed, self._current(self._context.excluded)
        return [] if before is self._placed else sorted({peer for peer, _, _ in sorted(before ^ self._placed)})

    def _read(self, excluded: tuple[PeerName, ...]) -> frozenset[tuple[PeerName, str, str]]:
        context, facts = self._context, self._context.facts
        if not facts.has(ProjectRecord):
            return frozenset()
        gone = (*context.removed_peers(), *excluded)
        members = [peer for peer in facts.peers() if peer not in gone]
        placed = []
        for project, records in project_records(facts, frozenset(members)).items():
            if own := records.get(context.me):
                candidates = hosts_by_name(facts, records, members)
                peers = {name: hosts[0] for name, hosts in candidates.items() if len(hosts) == 1}
                placed += [(peers[host], project, service) for service, host in placed_pairs(own) if host in peers]
        return frozenset(placed)

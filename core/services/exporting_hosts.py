"""Decides through which hosts an export keeps its clients' addresses. Each of them needs a return path.

An export on all hosts has room for `EXPORTING_HOSTS_MAX` members. Its record lists those that have a place, and the
host that holds the record keeps that list current. A further host therefore displaces none, and its port stays closed.
"""

from functools import cached_property

from core.context import Context
from core.facts.old_records import drops_listed_hosts
from core.facts.removed_peers import departed_peers
from core.facts.types import ServiceRecord
from core.ordered_set import OrderedSet
from core.services.return_paths import EXPORTING_HOSTS_MAX
from core.types import PeerName
from core.wording.peer_names import PeerLabels


class ExportingHosts:
    """A snapshot for one command, status or update. The first query is O(hosts)."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def of(self, export: ServiceRecord) -> tuple[str, ...]:
        """Return the hosts that get return paths. Members that are not listed yet fill the free places."""
        if export.hosts or not export.keeps_client_address:
            return export.hosts
        # A listed host may be unknown here only because its facts have not arrived yet.
        listed = (
            peer for peer in export.listed_hosts if peer not in self._former and not self._context.is_purged(peer)
        )
        candidates = OrderedSet[str]((*listed, *self._members[:EXPORTING_HOSTS_MAX]))
        return tuple(candidates)[:EXPORTING_HOSTS_MAX]

    def obstacle(self, export: ServiceRecord) -> str:
        """Return why the hosts of a new export cannot all have return paths, and what to do; empty if they can."""
        if (count := len(export.hosts or self._members)) > EXPORTING_HOSTS_MAX:
            return f"it is on {count} hosts, and only {EXPORTING_HOSTS_MAX} can have return paths (name some with --on)"
        facts = self._context.facts
        if not export.hosts and (old := [peer for peer in self._members if drops_listed_hosts(facts, peer)]):
            names = PeerLabels(self._context).listed(old)
            return f"the release on {names} is too old to do so on all hosts (upgrade, or name the hosts with --on)"
        return ""

    @cached_property
    def _former(self) -> OrderedSet[str]:
        context = self._context
        return OrderedSet((*departed_peers(context, context.network.reached), *sorted(context.excluded)))

    @cached_property
    def _members(self) -> list[PeerName]:
        """Oldest first, so that a newcomer comes last even while the holder of the record is down."""
        facts = self._context.facts
        members = (peer for peer in facts.peers() if peer not in self._former)
        return sorted(members, key=lambda peer: (facts.incarnation(peer) or 0, peer))

"""Keeps a host whose journal cannot be written from keeping a dead neighbour alive for the other hosts.

A link counts until one of its ends withdraws it. A dead host withdraws nothing, and neither does a host whose disk is
full, read-only or stalled, because facts are saved before they are published. The latter therefore names its lost links
in its heartbeats (`Heartbeat.lost_links`), which need no disk. A neighbour keeps that report while its own link lasts,
and drops the peers that have no other path (`core.mesh.routing.topology`). Reports are not relayed.
"""

from collections.abc import Iterator

from core.context import Context
from core.facts.keys import link_key, peer_key
from core.facts.types import Body, LinkRecord, PeerRecord, parse
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.mesh.routing.stalled_neighbours import DISCONNECTED
from core.mesh.transports.own_links import OwnLinks
from core.protocol.messages import LOST_LINKS_MAX
from core.types import PeerName

LINGER_MS = 5_000
"""How long the report outlasts the disk's failure. If it ended before gossip has delivered the withdrawals, a dead host
would briefly return."""


class LostLinks:
    """This host's report of the links that it cannot withdraw, and the reports of its neighbours."""

    def __init__(self, context: Context, own_links: OwnLinks) -> None:
        self._context = context
        self._own_links = own_links
        self.own_report: tuple[PeerName, ...] | None = None
        """The other ends of this host's lost links; None while its journal is writable."""
        self.of_neighbours: tuple[tuple[PeerName, PeerName], ...] = ()
        """The lost links of all neighbours: the neighbour, and the other end."""
        self._reports: dict[PeerName, tuple[PeerName, ...]] = {}
        self._recovered_ms: int | None = None

    def refresh(self) -> bool:
        """Update this host's report, and return whether it has changed. O(peers), but only while there is a report."""
        before, now_ms = self.own_report, self._context.at.mono_ms
        if self._context.journal_error:
            self._recovered_ms = None
        elif before is None:
            return False
        elif self._recovered_ms is None:
            self._recovered_ms = now_ms
        if self._recovered_ms is not None and now_ms - self._recovered_ms >= LINGER_MS:
            self.own_report = None
        else:
            self.own_report = tuple(filter(self._is_lost, self._context.facts.peers()))[:LOST_LINKS_MAX]
        return self.own_report != before

    def set_report(self, neighbour: PeerName, report: tuple[PeerName, ...] | None) -> None:
        """Replace the report of a neighbour. None removes it."""
        if report == self._reports.get(neighbour):
            return
        if report is None:
            del self._reports[neighbour]
        else:
            self._reports[neighbour] = report
        self.of_neighbours = tuple((peer, end) for peer, ends in self._reports.items() for end in ends)

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield a warning for each neighbour whose journal cannot be written."""
        for neighbour in self._reports:
            record = self._context.facts.get(neighbour, peer_key(), PeerRecord)
            name = record.nickname if record is not None and record.nickname else neighbour
            message = f"{name} cannot save its state, so failed hosts and links may be noticed late"
            advice = f"its disk is full, read-only or stalled: run 'weave doctor' on {name}"
            yield warning(Problem.PEER_JOURNAL_UNWRITABLE, "peers", message, advice, subject=name)

    def _is_lost(self, peer: PeerName) -> bool:
        """Return whether the link to a peer has ended, although the neighbours may still count it."""
        link = self._own_links.get(peer)
        # A link is also held if its connection closes after its path has failed, but then nothing uses it.
        is_in_use = link is not None and (link.established or self._context.network.connection_to(peer) is not None)
        if is_in_use and _is_connected(link):
            return False
        return peer in (self.own_report or ()) or _is_connected(self._saved_link(peer))

    def _saved_link(self, peer: PeerName) -> Body | None:
        stream = self._context.store.stream(self._context.facts.me)
        fact = None if stream is None else stream.get(link_key(peer))
        return None if fact is None or fact.body is None else parse(fact.kind, fact.body)


def _is_connected(link: Body | None) -> bool:
    return isinstance(link, LinkRecord) and link.silence != DISCONNECTED

"""Logs and counts the changes of the path that container traffic takes to each peer.

A path is lost when no route of established links leads to the peer, which is also when DNS starts to withhold its
names. It moves when the transport of the direct link changes, or when traffic starts or stops being relayed.

This module only observes. It writes no fact and sets no timer, so recordings do not depend on it.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from core.component import Component
from core.context import Context
from core.facts.keys import peer_key
from core.facts.membership import has_left
from core.facts.types import LinkRecord, PeerRecord
from core.log_level import LogLevel
from core.mesh.transports.transport_selection import TRANSPORTS, TransportSelection
from core.types import PeerName, duration_text

RELAY, DOWN = "a relay", ""
"""The paths besides the transports of a direct link."""
BEST_FIRST = (*TRANSPORTS, RELAY)
JOIN_MS = 15_000
"""A new peer often starts on a relay or the sleeve. A move to a better path within this time is no change."""
PEER_LINES_MAX, WINDOW_MS = 10, 600_000
"""The changes of one peer that are logged in a window. One line sums up the others when it ends."""
LINES_AT_ONCE_MAX = 20
"""One failed link can cut off a thousand peers."""

Line = tuple[LogLevel, str]


@dataclass(slots=True)
class PathCounts:
    """How often the path to one peer has changed since the agent started."""

    lost: int = 0
    restored: int = 0
    moved: int = 0


@dataclass(slots=True)
class _Peer:
    """What is known of the path to one peer. Times are on the monotonic clock."""

    path: str
    """A transport, `RELAY` or `DOWN`."""
    joined_until_ms: int = 0
    lost_ms: int | None = None
    """When it was last lost; None if that was before the agent started."""
    counts: PathCounts = field(default_factory=PathCounts)
    window_ends_ms: int = 0
    changes_in_window: int = 0


class PathChanges(Component):
    """The paths to all peers, until those leave or are purged."""

    def __init__(self, context: Context, transports: TransportSelection) -> None:
        self._context = context
        self._transports = transports
        self._peers: dict[PeerName, _Peer] = {}
        self._flapping: dict[PeerName, _Peer] = {}
        """Those with changes that were not logged."""
        self._paths: dict[PeerName, str] | None = None
        """The paths that were up at the last comparison; None before the first."""
        self._hops: Mapping[PeerName, PeerName] = {}
        self._links: Mapping[PeerName, LinkRecord] = {}
        self._members: tuple[PeerName, ...] = ()

    def facts_changed(self) -> None:
        """Log and count what has changed. The heartbeat's timer causes a call at least every ten seconds."""
        context = self._context
        self._forget_purged()
        lines = [*self._end_windows()] if self._flapping else []
        hops, links = context.network.next_hops, self._transports.own_links.all()
        if hops is not self._hops or links is not self._links:
            self._hops, self._links = hops, links
            lines += self._compare(self._read_paths())
        for level, text in lines[:LINES_AT_ONCE_MAX]:
            context.log(level, text)
        if omitted := len(lines[LINES_AT_ONCE_MAX:]):
            context.log(LogLevel.WARNING, f"further paths that have changed: {omitted}; see 'weave ls'")

    def describe(self) -> dict[PeerName, PathCounts]:
        """Return the counters. In a large network, a peer has none until its path changes."""
        is_large, unchanged = self._context.is_large, PathCounts()
        counts = ((peer, state.counts) for peer, state in self._peers.items())
        return {peer: replace(count) for peer, count in counts if not is_large or count != unchanged}

    def _forget_purged(self) -> None:
        facts = self._context.facts
        if facts.peers() is not self._members:
            self._members = facts.peers()
            for peer in [peer for peer in self._peers if facts.incarnation(peer) is None]:
                self._forget(peer)

    def _forget(self, peer: PeerName) -> None:
        del self._peers[peer]
        self._flapping.pop(peer, None)

    def _read_paths(self) -> dict[PeerName, str]:
        """Return the path to each peer that has one."""
        own_links, before = self._transports.own_links, self._paths or {}
        paths = dict.fromkeys(self._hops, RELAY)
        for peer in [peer for peer, hop in self._hops.items() if hop == peer] + list(own_links.private()):
            link = own_links.get(peer)
            if link is not None and link.established and peer in paths:
                paths[peer] = link.transport
            elif self._hops.get(peer) == peer:
                # The link has just failed, and the routes follow a moment later.
                paths[peer] = before.get(peer, RELAY)
        return paths

    def _compare(self, paths: dict[PeerName, str]) -> Iterator[Line]:
        context, before, self._paths = self._context, self._paths, paths
        if before is None:
            self._peers = {peer: _Peer(paths.get(peer, DOWN)) for peer in self._members if peer != context.me}
            return
        changed = [peer for peer, path in paths.items() if before.get(peer) != path]
        for peer in (*changed, *(peer for peer in before if peer not in paths)):
            path = paths.get(peer, DOWN)
            if peer not in self._peers:
                if path != DOWN and context.facts.incarnation(peer) is not None:
                    self._peers[peer] = _Peer(path, joined_until_ms=context.at.mono_ms + JOIN_MS)
            elif path == DOWN and has_left(context.facts, peer):
                self._forget(peer)
            else:
                yield from self._change(peer, path)

    def _change(self, peer: PeerName, path: str) -> Iterator[Line]:
        state, now_ms, name = self._peers[peer], self._context.at.mono_ms, self._name(peer)
        before, state.path = state.path, path
        if path == DOWN:
            state.lost_ms = now_ms
            state.counts.lost += 1
            line = LogLevel.WARNING, f"lost the path to {name}, which used {before}{self._reasons(peer)}"
        elif before == DOWN:
            state.counts.restored += 1
            outage = "; it was down when this agent started"
            if state.lost_ms is not None:
                outage = f" after {duration_text(now_ms - state.lost_ms)}"
            line = LogLevel.INFO, f"restored the path to {name} over {path}{outage}"
        elif self._is_routine_move(state, before):
            return
        else:
            state.counts.moved += 1
            line = LogLevel.INFO, f"moved the path to {name} from {before} to {path}{self._reasons(peer)}"
        yield from self._within_limit(peer, line)

    def _is_routine_move(self, state: _Peer, before: str) -> bool:
        if self._transports.own_links.is_sparse and RELAY in (before, state.path):
            # A large network opens and closes direct links all the time.
            return True
        better = BEST_FIRST[: BEST_FIRST.index(before)] if before in BEST_FIRST else ()
        return state.path in better and self._context.at.mono_ms < state.joined_until_ms

    def _within_limit(self, peer: PeerName, line: Line) -> Iterator[Line]:
        state, now_ms = self._peers[peer], self._context.at.mono_ms
        if now_ms >= state.window_ends_ms:
            state.window_ends_ms, state.changes_in_window = now_ms + WINDOW_MS, 0
        state.changes_in_window += 1
        if state.changes_in_window <= PEER_LINES_MAX:
            yield line
        elif peer not in self._flapping:
            self._flapping[peer] = state
            pause = duration_text(state.window_ends_ms - now_ms)
            text = f"the path to {self._name(peer)} is flapping, so its changes are not logged for {pause}"
            yield LogLevel.WARNING, f"{text}; see 'weave why {peer}'"

    def _end_windows(self) -> Iterator[Line]:
        for peer, state in tuple(self._flapping.items()):
            if self._context.at.mono_ms >= state.window_ends_ms:
                del self._flapping[peer]
                omitted = state.changes_in_window - PEER_LINES_MAX
                now = "is down" if state.path == DOWN else f"uses {state.path}"
                yield LogLevel.WARNING, f"the path to {self._name(peer)} now {now}; changes not logged: {omitted}"

    def _name(self, peer: PeerName) -> str:
        record = self._context.facts.get(peer, peer_key(), PeerRecord)
        return peer if record is None else f"{record.nickname} ({peer})"

    def _reasons(self, peer: PeerName) -> str:
        """Return why no faster transport to a neighbour works, in parentheses."""
        reasons = "; ".join(text for _, text in self._transports.reasons(peer))
        return f" ({reasons})" if reasons else ""

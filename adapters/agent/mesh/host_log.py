"""Logs the hosts that connect, are lost or are rejected, by name and address.

It only observes the sessions, so the effects of the state machine, and with them all recordings, do not depend on it.
Anyone can cause a rejection, so rejections have a rate limit of their own, and cannot displace the other lines.
"""

import time
from collections.abc import Callable

from core.events import DialFailed
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.mesh.connections.session import Closed
from core.mesh.connections.sessions import Sessions
from core.types import LinkId, PeerName
from core.views.problem_list import NOT_AN_AGENT

LINES_MAX, WINDOW_S = 30, 60.0
"""The limit for connections, and that for rejections. It lets a network of thirty hosts start without a gap."""
REPEAT_S = 600.0
"""A rejected host retries for ever, so the same rejection is logged only once in this time."""
REJECTIONS_MAX = 256
"""The number of rejections that are remembered."""
NO_REJECTION = (*NOT_AN_AGENT, Problem.OWN_ADDRESS)


class HostLog:
    """A listener of the sessions (`core.mesh.connections.session.SessionListener`)."""

    def __init__(self, sessions: Sessions, log: WriteLog, now_s: Callable[[], float] = time.monotonic) -> None:
        self._sessions = sessions
        self._now_s = now_s
        self._connections = _LimitedLog("connections", log, now_s)
        self._rejections = _LimitedLog("rejections", log, now_s)
        self._labels: dict[PeerName, str] = {}
        """The name and address of each connected host."""
        self._rejected_at_s: dict[tuple[str, Problem], float] = {}

    def session_up(self, link: LinkId, peer: PeerName) -> None:
        """Log a host that has connected, unless this session only replaces another."""
        session, is_new = self._sessions.at(link), peer not in self._labels
        if session is not None and session.hello is not None:
            self._labels[peer] = f"{session.hello.nickname} ({peer}) at {session.remote.host}"
            if is_new:
                self._connections.write(LogLevel.INFO, f"connected to {self._labels[peer]}")

    def session_down(self, link: LinkId, closed: Closed) -> None:
        """Log a host that has no session left, or a rejection."""
        peer = closed.peer
        if peer is not None and peer in self._labels and peer not in self._sessions.links:
            self._connections.write(LogLevel.INFO, f"lost the connection to {self._labels.pop(peer)}: {closed.reason}")
        elif not closed.lasted_ms and not closed.is_redundant:
            self._rejected(closed.remote.host, closed.reason, closed.code, is_outbound=closed.target is not None)

    def dial_failed(self, event: DialFailed) -> None:
        """Log a host with which the handshake has failed."""
        self._rejected(event.target, event.reason, event.code, is_outbound=True)

    def _rejected(self, address: str, reason: str, code: Problem, *, is_outbound: bool) -> None:
        now_s, key = self._now_s(), (address, code)
        if code in NO_REJECTION or now_s < self._rejected_at_s.get(key, -REPEAT_S) + REPEAT_S:
            return
        text = f"the connection to {address} was rejected" if is_outbound else f"rejected a connection from {address}"
        if self._rejections.write(LogLevel.WARNING, f"{text}: {reason}"):
            self._rejected_at_s.pop(key, None)
            self._rejected_at_s[key] = now_s
            if len(self._rejected_at_s) > REJECTIONS_MAX:
                del self._rejected_at_s[next(iter(self._rejected_at_s))]


class _LimitedLog:
    """Writes at most `LINES_MAX` lines in `WINDOW_S`, and says when it omits others."""

    def __init__(self, subject: str, log: WriteLog, now_s: Callable[[], float]) -> None:
        self._subject = subject
        self._log = log
        self._now_s = now_s
        self._window_ends_s = 0.0
        self._count = 0

    def write(self, level: LogLevel, text: str) -> bool:
        """Log a line; return whether the limit has allowed that."""
        if (now_s := self._now_s()) >= self._window_ends_s:
            self._window_ends_s, self._count = now_s + WINDOW_S, 0
        self._count += 1
        if self._count <= LINES_MAX:
            self._log(level, text)
        elif self._count == LINES_MAX + 1:
            self._log(
                level, f"further {self._subject} are not logged for up to a minute; see 'weave status connections'"
            )
        return self._count <= LINES_MAX

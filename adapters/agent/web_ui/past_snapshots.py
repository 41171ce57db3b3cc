"""Reconstructs past topology maps from the history file for the web UI, and the histogram of changes over time."""

import contextlib
import json
import random
from dataclasses import asdict, dataclass
from pathlib import Path

from adapters.agent.http.history_text import QueryError
from adapters.agent.http.time_parser import WALL_MAX_MS
from adapters.agent.storage.history_reader import HistoryError, past, timeline
from adapters.agent.storage.history_reader import Past as HistoryPast
from adapters.agent.storage.journal import HISTORY_FILE
from adapters.shared.options.settings import Settings
from core.config import Config
from core.types import PeerName
from core.views.past_snapshot import past_snapshot
from core.views.past_status import Past
from core.views.topology_map.event_log import LogEntry, describe_changes
from core.views.topology_map.relayed_pairs import routes_of
from core.views.topology_map.snapshot import Picture
from core.views.topology_map.whole_map import map_of

COLUMNS = 240
"""The number of histogram columns. The chart is a few hundred pixels wide."""


@dataclass(frozen=True, slots=True)
class TopologyHistory:
    """This host's history, as the web UI uses it. Thread-safe."""

    config: Config
    """The current configuration."""
    path: Path | None
    """The file; None without a history."""

    @classmethod
    def of(cls, settings: Settings) -> TopologyHistory:
        """Return the history for an agent's settings."""
        return cls(settings.config, settings.data / HISTORY_FILE if settings.history_size_max else None)

    def then(self, at: str, since: str = "") -> str:
        """Return the topology map at time `at` as JSON, with the changes since `since`; both are Unix times in ms.

        O(all facts). Raises: QueryError.
        """
        at_ms = _milliseconds(at)
        since_ms = _milliseconds(since) if since else at_ms
        try:
            state = past(self._file(), at_ms)
            snapshot = self._draw(state)
            lines: tuple[LogEntry, ...] = ()
            if since_ms < state.entry_ms:
                with contextlib.suppress(HistoryError):
                    # If the history begins after `since`, no changes are shown.
                    lines = describe_changes(self._draw(past(self._file(), since_ms)), snapshot)
        except HistoryError as error:
            raise QueryError(str(error)) from None
        document = {
            "at_ms": state.requested_ms,
            "learnt_ms": state.entry_ms,
            "entry": state.number,
            "is_stepped": state.is_stepped,
            "gap": state.gap,
            "since_ms": since_ms,
            "news": [{"at_ms": state.entry_ms, **asdict(line)} for line in lines],
            "picture": snapshot,
        }
        return json.dumps(document, separators=(",", ":"))

    def routes(self, at: str, host: PeerName) -> str:
        """Return the relayed routes of one host at time `at`, as JSON. O(all facts). Raises: QueryError."""
        try:
            past_view = self._view_of(past(self._file(), _milliseconds(at)))
        except HistoryError as error:
            raise QueryError(str(error)) from None
        return json.dumps(routes_of(past_view.describe(), past_view.context.facts, host), separators=(",", ":"))

    def columns(self, now_ms: int) -> str:
        """Return the history's time range and the number of changes per column, as JSON. Raises: QueryError."""
        try:
            histogram = timeline(self._file(), now_ms, COLUMNS)
        except HistoryError as error:
            raise QueryError(str(error)) from None
        gaps = [{"at_ms": at_ms, "why": why} for at_ms, why in histogram.gaps]
        document = {
            "begin_ms": histogram.begin_ms,
            "end_ms": histogram.end_ms,
            "columns": histogram.counts,
            "gaps": gaps,
        }
        return json.dumps(document, separators=(",", ":"))

    def _draw(self, state: HistoryPast) -> Picture:
        return map_of(past_snapshot(self._view_of(state)))

    def _view_of(self, state: HistoryPast) -> Past:
        return Past(self.config, state.streams, state.requested_ms, random.Random(0))

    def _file(self) -> Path:
        if self.path is None:
            raise QueryError("history is disabled: this host was launched with --history-size 0")
        return self.path


def _milliseconds(text: str) -> int:
    """Parse a Unix time in milliseconds. Raises: QueryError."""
    if not (text.isascii() and text.isdigit()) or len(text) > 15 or int(text) > WALL_MAX_MS:
        raise QueryError(f"invalid time {text[:30]!r}: expected milliseconds since 1970")
    return int(text)

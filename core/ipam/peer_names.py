"""Formats peers for messages: by nickname if that is unique, and otherwise by peer name (an ID in MAC address format).

`weave rmpeer` accepts both forms, so the output can be pasted into a command.
"""

from __future__ import annotations

from collections.abc import Iterable

from core.context import Context
from core.facts.keys import peer_key
from core.facts.types import PeerRecord
from core.types import PeerName

SHOWN_MAX = 10
"""Peers that one message names."""
TYPED_MAX = 100
"""The limit of peers in a suggested command. It is higher, because such a command usually needs all of them."""


class PeerLabels:
    """The display names of peers. The nickname counts are cached until a `PeerRecord` changes."""

    def __init__(self, context: Context) -> None:
        self._facts = context.facts
        self._version: tuple[int, ...] | None = None
        self._counts: dict[str, int] = {}

    def nickname(self, peer: PeerName) -> str:
        """Return the nickname of a peer; empty when unknown."""
        record = self._facts.get(peer, peer_key(), PeerRecord)
        return "" if record is None else record.nickname

    def of(self, peer: str) -> str:
        """Return a peer's display name."""
        self._load()
        nickname = self.nickname(PeerName(peer))
        return nickname if self._counts.get(nickname) == 1 else peer

    def listed(self, peers: Iterable[str]) -> str:
        """Return a comma-separated list of display names, truncated with an ellipsis."""
        return self._joined(tuple(peers), ", ", SHOWN_MAX)

    def typed(self, peers: Iterable[str]) -> str:
        """Return names of peers as arguments of a command."""
        return self._joined(tuple(peers), " ", TYPED_MAX)

    def _joined(self, peers: tuple[str, ...], glue: str, limit: int) -> str:
        shown = [self.of(peer) for peer in peers[:limit]]
        return glue.join([*shown, "..."] if len(peers) > limit else shown)

    def _load(self) -> None:
        version = self._facts.version(PeerRecord)
        if version == self._version:
            return
        self._version = version
        self._counts = {}
        for _, _, record in self._facts.all(PeerRecord):
            if record.nickname:
                self._counts[record.nickname] = self._counts.get(record.nickname, 0) + 1

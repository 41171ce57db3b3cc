"""Formats peers for messages: by nickname if that is unique, and otherwise by peer name (an ID in MAC address format).

Commands accept both forms, so the output can be pasted into them. A host that has left or was removed gives up its
nickname to a host that has not.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable

from core.context import Context
from core.facts.keys import peer_key
from core.facts.removed_peers import departed_peers
from core.facts.types import PeerRecord
from core.types import PeerName

SHOWN_MAX = 10
"""Peers that one message names."""
TYPED_MAX = 100
"""The limit of peers in a suggested command. It is higher, because such a command usually needs all of them."""


class PeerLabels:
    """The display names of peers. Nicknames are cached until a `PeerRecord` changes."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._facts = context.facts
        self._version: tuple[int, ...] | None = None
        self._by_nickname: dict[str, list[PeerName]] = {}
        self._present: dict[str, list[PeerName]] = {}
        """For shared nicknames, the peers that have not departed, as of `_present_at`."""
        self._present_at: tuple[int, frozenset[PeerName]] | None = None

    def nickname(self, peer: PeerName) -> str:
        """Return the nickname of a peer; empty when unknown."""
        record = self._facts.get(peer, peer_key(), PeerRecord)
        return "" if record is None else record.nickname

    def of(self, peer: str) -> str:
        """Return a peer's display name."""
        nickname = self.nickname(PeerName(peer))
        return nickname if self.named(nickname) == [peer] else peer

    def named(self, nickname: str) -> list[PeerName]:
        """Return the peers with a nickname. Departed ones count only if there is no other."""
        self._load()
        peers = self._by_nickname.get(nickname, [])
        if len(peers) < 2:
            return peers
        state = (self._facts.revision, self._context.network.reached)
        if self._present_at is None or state[0] != self._present_at[0] or state[1] is not self._present_at[1]:
            self._present_at, departed = state, departed_peers(self._context)
            shared = ((name, group) for name, group in self._by_nickname.items() if len(group) > 1)
            self._present = {name: [peer for peer in group if peer not in departed] for name, group in shared}
        return self._present[nickname] or peers

    def listed(self, peers: Iterable[str]) -> str:
        """Return a comma-separated list of display names, truncated with an ellipsis."""
        return self._joined(tuple(peers), ", ", SHOWN_MAX)

    def typed(self, peers: Iterable[str]) -> str:
        """Return names of peers as arguments of a shell command."""
        return self._joined(tuple(peers), " ", TYPED_MAX, shlex.quote)

    def _joined(self, peers: tuple[str, ...], glue: str, limit: int, quote: Callable[[str], str] = str) -> str:
        shown = [quote(self.of(peer)) for peer in peers[:limit]]
        return glue.join([*shown, "..."] if len(peers) > limit else shown)

    def _load(self) -> None:
        version = self._facts.version(PeerRecord)
        if version == self._version:
            return
        self._version = version
        self._by_nickname = {}
        for peer, key, record in self._facts.all(PeerRecord):
            if record.nickname and key == peer_key():
                self._by_nickname.setdefault(record.nickname, []).append(peer)

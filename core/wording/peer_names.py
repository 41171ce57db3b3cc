"""Formats peers for messages: by nickname if that is unique, and otherwise by peer name (an ID in MAC address format).

Commands accept both forms, so the output can be pasted into them. A host that has left or was removed gives up its
nickname to a host that has not.
"""

import shlex
from collections.abc import Callable, Iterable
from functools import partial

from core.context import Context
from core.facts.derived import Memo
from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.removed_peers import departed_peers
from core.facts.types import PeerRecord
from core.types import PeerName

SHOWN_MAX = 10
"""Peers that one message names."""
TYPED_MAX = 100
"""The limit of peers in a suggested command. It is higher, because such a command usually needs all of them."""


class PeerLabels:
    """The display names of peers."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._facts = context.facts
        self._by_nickname = Memo(context.facts, partial(_by_nickname, context.facts))
        self._present = Memo(context.facts, partial(_present_by_nickname, context))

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
        peers = self._by_nickname().get(nickname, [])
        return peers if len(peers) < 2 else self._present(self._context.network.reached)[nickname] or peers

    def listed(self, peers: Iterable[str]) -> str:
        """Return a comma-separated list of display names, truncated with an ellipsis."""
        return self._joined(tuple(peers), ", ", SHOWN_MAX)

    def typed(self, peers: Iterable[str]) -> str:
        """Return names of peers as arguments of a shell command."""
        return self._joined(tuple(peers), " ", TYPED_MAX, shlex.quote)

    def _joined(self, peers: tuple[str, ...], glue: str, limit: int, quote: Callable[[str], str] = str) -> str:
        shown = [quote(self.of(peer)) for peer in peers[:limit]]
        return glue.join([*shown, "..."] if len(peers) > limit else shown)


def host_title(label: str) -> str:
    """Return what views call a host that is one end of a connection, among containers."""
    return f"host {label}"


def _by_nickname(facts: FactIndex) -> dict[str, list[PeerName]]:
    peers: dict[str, list[PeerName]] = {}
    for peer, key, record in facts.all(PeerRecord):
        if record.nickname and key == peer_key():
            peers.setdefault(record.nickname, []).append(peer)
    return peers


def _present_by_nickname(context: Context, reached: frozenset[PeerName]) -> dict[str, list[PeerName]]:
    departed, groups = departed_peers(context, reached), _by_nickname(context.facts)
    return {name: [peer for peer in group if peer not in departed] for name, group in groups.items()}

"""Obtains proof that a neighbour has saved the last facts of a host that leaves the network (`weave reset`).

These facts say that the host has left. It then deletes its journal, so if they are lost, all other hosts report it as
unreachable for ever. A host that hands over addresses needs no receipt, because its successor's claim is one
(`decommission`). This module serves the hosts that own no address.

The leaving host requests its own last fact from its neighbours (`Need`), and a response (`Deltas`) is the receipt. A
neighbour sends it only after an fsync.
"""

from collections.abc import Callable

from core.component import Component
from core.context import Context
from core.effects import Send
from core.facts.keys import peer_key
from core.facts.membership import Membership, has_left, membership_of
from core.facts.types import PeerRecord, put
from core.mesh.connections.sessions import Sessions
from core.mesh.ephemeral_peers import is_ephemeral
from core.persistence.pending_writes import PendingWrites
from core.protocol.messages import Deltas, Message, Need
from core.types import LinkId, PeerName
from core.wording.peer_names import PeerLabels
from crdt.fact import Origin

TIMER = "receipt/request"
REQUEST_EVERY_MS = 1_000
"""The first request waits as long, so that gossip has usually delivered the facts to every neighbour."""
REQUESTS_MAX = 20
"""Enough for a host that has just started, and saves nothing until it has caught up with its peers."""
RECEIPT_GAP_MS = REQUEST_EVERY_MS // 2
"""The shortest time between two receipts for one peer, because each costs an fsync."""
FORCED_RESET_COST = "that reset disconnects this host's containers and deletes its state"
"""Ends each line that suggests `weave reset --force`."""


class Receipts(Component):
    """Requests the receipt for this host's departure, and issues those for its neighbours."""

    timers = (TIMER,)

    def __init__(self, context: Context, sessions: Sessions, writes: PendingWrites) -> None:
        self._context = context
        self._sessions = sessions
        self._writes = writes
        self._then: Callable[[str], None] | None = None
        self._requests_left = 0
        self._last_fact: tuple[Origin, int] | None = None
        """The position that a receipt must cover; None until the last facts have their sequence numbers."""
        self._issued_ms: dict[PeerName, int] = {}

    def request(self, then: Callable[[str], None]) -> None:
        """Call `then` with an empty text once a neighbour has all facts written so far, or with the reason why not."""
        if not self._sessions.links and not _waiting_members(self._context):
            then("")
            return
        self._then, self._requests_left, self._last_fact = then, REQUESTS_MAX, None
        self._context.timer(TIMER, REQUEST_EVERY_MS)

    def cancel(self) -> None:
        """Stop waiting for a receipt."""
        if self._then is not None:
            self._then, self._last_fact = None, None
            self._context.timer(TIMER, None)

    def timer(self, _name: str) -> None:
        """Send the request again, or give up."""
        context = self._context
        members = _waiting_members(context)
        if not members:
            # The last hosts of a network may leave at the same time.
            self._finish("")
        elif not self._requests_left:
            self._finish(_refusal("no peer has confirmed that this host is leaving", context, members))
        else:
            self._requests_left -= 1
            self._send_requests()
            context.timer(TIMER, REQUEST_EVERY_MS)

    def received(self, link: LinkId, message: Message, *, is_leaving: bool) -> bool:
        """Handle a receipt, or a request for one. Return whether gossip must not see the message."""
        if isinstance(message, Deltas) and self._is_receipt(link, message):
            self._finish("")
        elif isinstance(message, Need) and self._asks_for_receipt(link, message):
            # A host that is leaving too is about to delete its journal.
            if not is_leaving:
                self._issue(link, *message.known[0])
            return True
        return False

    # The host that leaves.

    def _send_requests(self) -> None:
        context, own = self._context, self._writes.own
        if self._last_fact is None or self._last_fact[0] != own.origin:
            self._last_fact = None if context.changes else (own.origin, own.head.seq)
        if self._last_fact is None:
            return
        origin, seq = self._last_fact
        for peer, link in self._sessions.links.items():
            if _is_member(context, peer):
                context.emit(Send(link, Need(((origin, seq - 1),))))

    def _is_receipt(self, link: LinkId, message: Deltas) -> bool:
        if self._last_fact is None:
            return False
        origin, seq = self._last_fact
        sender = self._sessions.peer_at(link)
        has_last_fact = any(delta.origin == origin and delta.head.seq >= seq for delta in message.deltas)
        return has_last_fact and sender is not None and _is_member(self._context, sender)

    def _finish(self, failure: str) -> None:
        then = self._then
        self.cancel()
        if then is not None:
            then(failure)

    # Its neighbours.

    def _asks_for_receipt(self, link: LinkId, message: Need) -> bool:
        """Return whether a neighbour that has left requests the end of its own stream."""
        if len(message.known) != 1:
            return False
        origin, seq = message.known[0]
        peer = PeerName(origin.peer)
        if not seq or self._sessions.links.get(peer) != link:
            return False
        return has_left(self._context.facts, peer)

    def _issue(self, link: LinkId, origin: Origin, known_seq: int) -> None:
        context, peer, now_ms = self._context, PeerName(origin.peer), self._context.at.mono_ms
        self._issued_ms = {name: at_ms for name, at_ms in self._issued_ms.items() if now_ms - at_ms < RECEIPT_GAP_MS}
        identity = context.facts.get(context.me, peer_key(), PeerRecord)
        if identity is None or peer in self._issued_ms or context.store.seq(origin) <= known_seq:
            return
        self._issued_ms[peer] = now_ms
        # Only a commit with a fact of this host is synced. It covers all facts that were received before it.
        context.write(put(peer_key(), identity))
        context.after_commit.append(Send(link, Deltas((context.store.delta_for(origin, known_seq),))))


def isolation_refusal(context: Context) -> str:
    """Return why a reset must not begin, because no other member could learn of it; empty if it may."""
    members = _waiting_members(context)
    if not members or not context.in_sync or any(map(context.network.reachable, members)):
        return ""
    return _refusal("no peer is reachable to learn that this host is leaving", context, members)


def _waiting_members(context: Context) -> list[PeerName]:
    """Return the other members, of which one must learn that this host has left; empty if none must.

    No host expects an ephemeral host back, so one that is unreachable neither counts, nor has to tell the others.
    """
    facts = context.facts
    members = [peer for peer in facts.peers() if _is_member(context, peer)]
    if any(map(context.network.reachable, members)):
        return members
    if is_ephemeral(facts, context.me):
        return []
    return [peer for peer in members if not is_ephemeral(facts, peer)]


def _is_member(context: Context, peer: PeerName) -> bool:
    return peer != context.me and membership_of(context, peer) is Membership.MEMBER


def _refusal(problem: str, context: Context, members: list[PeerName]) -> str:
    return (
        f"{problem}, so the others would keep reporting it as unreachable: try again when 'weave status connections' "
        f"shows one of {PeerLabels(context).listed(members)}, or run 'weave reset --force' here and then "
        f"'weave rmpeer' there; {FORCED_RESET_COST}"
    )

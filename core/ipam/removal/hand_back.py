"""Transfers the free addresses of a short-lived host (`--ephemeral`) to another host at shutdown.

The transfer is complete when the recipient publishes that it owns the addresses. Unlike `weave reset`, it changes
nothing else: containers keep their addresses, and the host remains a member of the network, so it can come back.
"""

from core.context import Context
from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.ipam.address_range import amount
from core.ipam.ring.owned_ranges import Space
from core.ipam.ring.ring_membership import RingMembership
from core.mesh.ephemeral_peers import is_ephemeral
from core.types import PeerName, RequestId
from core.wording.peer_names import PeerLabels

TIMER = "ipam/hand-back"
CONFIRM_MS = 5_000
"""How long a shutdown waits for the other host. Addresses that do not arrive are taken over later."""


class HandBacks:
    """The hand-back that is in progress, if any."""

    def __init__(self, context: Context, membership: RingMembership, space: Space) -> None:
        self._context = context
        self._membership = membership
        self._space = space
        self._waiting: tuple[RequestId, PeerName, int] | None = None
        """The request, the receiver, and how many addresses it was granted."""

    def start(self, request: RequestId) -> None:
        """Grant the addresses, preferably to a permanent host, and of those to one that is connected to this host."""
        context, facts = self._context, self._context.facts
        peers = [peer for peer in self._membership.other_members() if context.network.reachable(peer)]
        if self._waiting is not None or not peers:
            context.refuse(request, "no other host is reachable" if not peers else "a hand-back is already in progress")
            return
        receiver = min(
            peers, key=lambda peer: (is_ephemeral(facts, peer), not facts.get(context.me, link_key(peer), LinkRecord))
        )
        self._waiting = (request, receiver, self._space.grant_free(receiver, f"when {context.me} shut down"))
        context.timer(TIMER, CONFIRM_MS)
        self.facts_changed()

    def facts_changed(self) -> None:
        """Respond when the receiver has claimed all that it was granted."""
        if self._waiting is None:
            return
        request, receiver, count = self._waiting
        if all(grant.owner != receiver for grant in self._space.pending_grants()):
            name = PeerLabels(self._context).of(receiver)
            self._context.answer(request, f"handed {amount(count)} free addresses back to {name}")
            self._context.timer(TIMER, None)
            self._waiting = None

    def timer(self) -> None:
        """Stop waiting. The grants stay, and count if they have reached any host."""
        if self._waiting is not None:
            request, receiver, _ = self._waiting
            name = PeerLabels(self._context).of(receiver)
            self._context.refuse(request, f"{name} did not confirm the hand-back within {CONFIRM_MS // 1000} seconds")
            self._waiting = None

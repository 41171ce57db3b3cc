"""Detects that the host at a peer address has left the network (`weave reset`) or was removed (`weave rmpeer`).

Both follow from the replicated records (`core.facts.membership`), so a departure is still known after this agent
restarts. It ends when the host rejoins.

The result is used to report status and problems, and by `remembered_addresses`. A configured address is still
dialled, because a host that is relaunched there without peers has no other way to rejoin.
"""

from functools import cached_property

from core.context import Context
from core.facts.keys import peer_key
from core.facts.membership import membership_of
from core.facts.types import PeerRecord
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.types import HostPort, PeerName, address_text


class DepartedPeers:
    """A view of the current facts, for one status. The first query costs O(peers), further ones O(1)."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def describe(self, target: HostPort, last_peer: PeerName | None) -> str:
        """Return which host has left a target, and how; empty if a member may be there.

        `last_peer` is the peer that this agent last found at the target.
        """
        peers = [*filter(None, (last_peer,)), *self._peers_by_address.get(target, ())]
        departures = [self.departure(peer) for peer in peers]
        return departures[0] if departures and all(departures) else ""

    def departure(self, peer: PeerName) -> str:
        """Return how a peer has left; empty if it is a member, or unknown."""
        record = self._context.facts.get(peer, peer_key(), PeerRecord)
        membership = membership_of(self._context, peer)
        if record is None or not membership.has_departed:
            return ""
        return f"{record.nickname or peer} {membership.value}"

    @cached_property
    def _peers_by_address(self) -> dict[HostPort, list[PeerName]]:
        """The peers by their underlay addresses and by their nicknames, which default to the host name."""
        facts = self._context.facts
        peers: dict[HostPort, list[PeerName]] = {}
        for peer, _, record in facts.all(PeerRecord):
            for host in (record.nickname, *map(address_text, addresses_of(facts, peer))):
                peers.setdefault(HostPort(host, record.port), []).append(peer)
        return peers

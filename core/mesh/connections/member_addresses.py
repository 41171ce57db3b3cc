"""Finds the members to which an underlay address has last belonged, from the facts of all hosts."""

from collections.abc import Iterator
from functools import partial

from core.context import Context
from core.facts.derived import Memo
from core.facts.index import FactIndex
from core.facts.keys import read_link_key
from core.facts.types import LastAddresses, LinkRecord
from core.mesh.connections.departed_peers import DepartedPeers
from core.mesh.connections.peer_locations import parse_address
from core.mesh.connections.remembered_addresses import read_last_addresses
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.ordered_set import OrderedSet
from core.types import PeerName, address_text


class MemberAddresses:
    """The addresses that members have published, and those at which others have seen them."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._peers = Memo(context.facts, partial(_peers_by_address, context.facts))

    def members_at(self, host: str) -> list[PeerName]:
        """Return the other members at a numeric address. O(links of all hosts) after one has changed."""
        return [peer for peer in self._peers().get(host, ()) if self.is_member(peer)]

    def is_member(self, peer: PeerName) -> bool:
        """Return whether another host is known, and has not left or been removed or revoked."""
        context = self._context
        is_known = peer != context.me and context.facts.incarnation(peer) is not None
        return is_known and peer not in context.excluded and not DepartedPeers(context).departure(peer)


def _peers_by_address(facts: FactIndex) -> dict[str, OrderedSet[PeerName]]:
    peers: dict[str, OrderedSet[PeerName]] = {}
    for peer, host in _sightings(facts):
        peers.setdefault(host, OrderedSet()).add(peer)
    return peers


def _sightings(facts: FactIndex) -> Iterator[tuple[PeerName, str]]:
    for _, key, link in facts.all(LinkRecord):
        if (address := parse_address(link.address)) is not None:
            yield read_link_key(key), address.host
    for _, _, last in facts.all(LastAddresses):
        yield from ((peer, address.target.host) for peer, address in read_last_addresses(last).items())
    for peer in facts.peers():
        yield from ((peer, address_text(address)) for address in addresses_of(facts, peer))

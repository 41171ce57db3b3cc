"""Finds the addresses over which a mesh VPN that carries the overlay could route its own tunnel through the overlay.

Such a VPN offers its peers every address of its host, also that on our bridge, and moves to one that works. Its packets
are then encapsulated again and again. That takes an overlay address on both hosts, and an overlay that runs through the
VPN. Nothing else is hidden from it: its lighthouse may run in a container.
"""

from collections.abc import Collection, Iterator

from core.facts.index import FactIndex
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord
from core.kernel.plan import EXPOSED
from core.mesh.transports.underlay_and_mtu import has_tunnel
from core.types import Cidr, PeerName, address_text, cidr_of

ADDRESSES_MAX = 16_384
"""Four addresses for each host of the largest network."""


def hidden_from_vpn(facts: FactIndex, me: PeerName, removed: Collection[PeerName]) -> tuple[str, ...]:
    """Return the addresses of other members in this host's overlay subnets, if it uses a tunnel. O(peers) then."""
    subnets = [cidr.subnet for cidr in _bridge_addresses(facts, me)] if has_tunnel(facts, me) else []
    others = (peer for peer in facts.peers() if peer != me and peer not in removed) if subnets else ()
    addresses = (cidr.address for peer in others for cidr in _bridge_addresses(facts, peer))
    reachable = {address_text(address) for address in addresses if any(address in subnet for subnet in subnets)}
    return tuple(sorted(reachable)[:ADDRESSES_MAX])


def _bridge_addresses(facts: FactIndex, peer: PeerName) -> Iterator[Cidr]:
    record = facts.get(peer, attachment_key(*EXPOSED), AttachmentRecord)
    return map(cidr_of, () if record is None else record.addresses)

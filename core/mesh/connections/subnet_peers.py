"""Remembers the addresses at which peers have authenticated on a shared subnet.

`subnet_dialler` keeps dialling such an address while its peer is unreachable, so the hosts on a LAN find each other
again without a third host. The addresses are facts of this host (`SubnetPeerRecord`), so they outlast a reboot. Each is
deleted when its peer leaves, or is removed or revoked.
"""

from __future__ import annotations

from core.context import Context
from core.facts.keys import peer_key, read_subnet_peer_key, subnet_peer_key
from core.facts.types import PeerRecord, SubnetPeerRecord, gone, put
from core.mesh.connections.departed_peers import DepartedPeers
from core.mesh.connections.shared_subnets import dialable_targets, is_behind_nat
from core.mesh.transports.own_links import OwnLinks
from core.types import HostPort, PeerName

PEERS_MAX = 16
"""The limit of remembered peers. Any one that is up connects this host to the others on its subnet."""


def remembered_targets(context: Context) -> dict[PeerName, HostPort]:
    """Return the remembered addresses that their peers still publish, and that this host may dial."""
    facts = context.facts
    return {
        read_subnet_peer_key(key): target
        for key, record in facts.of(context.me, SubnetPeerRecord)
        for target in dialable_targets(facts, context.config, read_subnet_peer_key(key))
        if str(target) == record.address
    }


def update_remembered(context: Context, links: OwnLinks) -> None:
    """Forget the peers that are no longer members, and remember those of the current links. O(links).

    Behind a NAT, a link that ordinary discovery has made counts too, because only other hosts on the LAN report its
    address, and they may leave.
    """
    facts, departed = context.facts, DepartedPeers(context)

    def is_member(peer: PeerName) -> bool:
        is_known = facts.get(peer, peer_key(), PeerRecord) is not None
        return is_known and peer not in context.excluded and not departed.departure(peer)

    before = {read_subnet_peer_key(key): record for key, record in facts.of(context.me, SubnetPeerRecord)}
    kept = {peer: record for peer, record in before.items() if is_member(peer)}
    for peer in before:
        if peer not in kept:
            context.write(gone(subnet_peer_key(peer), SubnetPeerRecord))
    is_translated = is_behind_nat(facts, context.me)
    for peer, link in links.all():
        if not (link.by_shared_subnet or is_translated) or (peer not in kept and len(kept) >= PEERS_MAX):
            continue
        host = link.address.rpartition(":")[0].strip("[]")
        for target in dialable_targets(facts, context.config, peer):
            record = SubnetPeerRecord(str(target))
            if target.host == host and kept.get(peer) != record and context.room and is_member(peer):
                kept[peer] = record
                context.write(put(subnet_peer_key(peer), record))

"""Tells the operator of `weave reset` that this host is the only link between others, and what joins them again."""

import shlex
from collections.abc import Iterator

from core.facts import membership
from core.facts.index import FactIndex
from core.facts.keys import link_key, peer_key, underlay_key
from core.facts.types import LinkRecord, PeerRecord, UnderlayRecord
from core.mesh.connections.peer_locations import is_public
from core.mesh.routing.routing import Graph
from core.mesh.routing.topology import isolate
from core.mesh.transports.underlay_and_mtu import ADDRESSES_MAX, UNKNOWN, is_listened_on
from core.types import HostPort, PeerName, address_text, cidr_of
from core.wording.lists import abridged
from core.wording.peer_names import SHOWN_MAX


def sole_relay_note(facts: FactIndex, graph: Graph, me: PeerName, *, has_left: bool = True) -> str:
    """Return the note; empty if the other hosts stay connected without this one. `graph` has the control links."""
    parts = _parts_without(facts, graph, me)
    if len(parts) < 2:
        return ""
    sides = abridged([_names(facts, part) for part in parts], SHOWN_MAX, separator=" and ")
    verb = "was" if has_left else "is"
    return f"this host {verb} the only link between {sides}; to join them again, {_remedy(facts, parts, me)}"


def _parts_without(facts: FactIndex, graph: Graph, me: PeerName) -> list[list[PeerName]]:
    # The links to a host that has just left are still held.
    left = frozenset(peer for peer in graph.names if membership.has_left(facts, peer))
    rest = isolate(graph, sorted(left | {me}))
    parts: list[list[PeerName]] = []
    for peer in graph.neighbours(me):
        if peer not in left and not any(peer in part for part in parts):
            parts.append(sorted(rest.reachable(peer)))
    return parts


def _remedy(facts: FactIndex, parts: list[list[PeerName]], me: PeerName) -> str:
    for part in parts:
        for peer in part:
            if address := next(_public_addresses(facts, peer, me), ""):
                where = _names(facts, [other[0] for other in parts if other is not part])
                return f"run 'weave connect {shlex.quote(address)}' on {where}, and let them reach that port"
    return "run 'weave connect ADDRESS' on each side, with the address of a member that accepts its connections"


def _public_addresses(facts: FactIndex, peer: PeerName, me: PeerName) -> Iterator[str]:
    """Yield the public address at which this host has dialled a peer, and those on which the peer listens."""
    link, identity = facts.get(me, link_key(peer), LinkRecord), facts.get(peer, peer_key(), PeerRecord)
    if link is not None and link.outbound and is_public(link.address.rpartition(":")[0].strip("[]")):
        yield link.address
    underlay = facts.get(peer, underlay_key(), UnderlayRecord) or UNKNOWN
    for cidr in sorted(underlay.addresses[:ADDRESSES_MAX], key=lambda text: ":" in text):
        host = address_text(cidr_of(cidr).address)
        if identity is not None and is_public(host) and is_listened_on(cidr, underlay.listen_address):
            yield str(HostPort(host, identity.port))


def _names(facts: FactIndex, peers: list[PeerName]) -> str:
    records = {peer: facts.get(peer, peer_key(), PeerRecord) for peer in peers[:SHOWN_MAX]}
    names = ", ".join((record and record.nickname) or peer for peer, record in records.items())
    return names if len(peers) == 1 else f"({names}{', ...' if len(peers) > SHOWN_MAX else ''})"

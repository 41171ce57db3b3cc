"""Keeps forwarding to a host whose processes are stalled, because its kernel still forwards.

Probes are answered in userspace, so a stalled host looks like a failed link to each of its neighbours. In both cases
the link is no longer established, and DNS, services and `weave rmpeer` treat it as down. But if the link used the fast
datapath (kernel VXLAN), its replicated record stores the reason in `LinkRecord.silence`, and the kernels may keep using
the link for up to a minute:

| This end reports | The other end reports | Meaning | Frames use the link |
|---|---|---|---|
| `UNRESPONSIVE` or `DISCONNECTED` | established | the other host may be stalled | to reach that host |
| `UNRESPONSIVE` or `DISCONNECTED` | any `silence` | both hosts run; the link has failed | if no other route exists |

A running host sets its own `silence` to `ACKNOWLEDGED` as soon as gossip brings it the other end's report, so a failed
link is still avoided within a gossip round trip. A stalled host sets nothing, so no route to it changes. That matters
because its neighbours notice the silence at different times: if each switched to a neighbour that has not noticed yet,
their routes could form loops.

`TransportSelection` writes the field, and `Topology` calls `fallback_of`.

Source: the helper mode of OSPF's graceful restart (RFC 3623).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from core.facts.index import FactIndex
from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.mesh.routing import Graph, TreeRole, next_hops, trees
from core.types import PeerName

UNRESPONSIVE = "unresponsive"
"""No transport responds to probes."""
DISCONNECTED = "disconnected"
"""The control connection has timed out, so the link carries no messages either."""
ACKNOWLEDGED = "acknowledged"
"""The link is still established at this end, and this host has seen the report of the other end."""


@dataclass(frozen=True, slots=True)
class Fallback:
    """How frames reach the hosts behind silent links."""

    graph: Graph
    """The established links, and the silent ones that frames may use."""
    peers: frozenset[PeerName]
    """The hosts that are reached by this graph: those that may be stalled, and those without any other route."""

    def next_hops(self, me: PeerName, usual: Mapping[PeerName, PeerName]) -> dict[PeerName, PeerName]:
        """Return the next hops of this host, given those over established links."""
        return {**usual, **{peer: hop for peer, hop in next_hops(self.graph, me).items() if peer in self.peers}}

    def trees(self, me: PeerName, usual: Mapping[PeerName, TreeRole]) -> dict[PeerName, TreeRole]:
        """Return this host's roles in the broadcast trees, given those over established links.

        A stalled host accepts broadcasts only from the parents that it had before. No other host gets them through it.
        """
        roles = trees(self.graph, me)
        for source, (parent, children) in usual.items():
            if source not in self.peers:
                running = (child for child in children if child not in self.peers)
                roles[source] = parent, tuple(sorted((*running, *filter(self.peers.__contains__, roles[source][1]))))
        return roles


def is_silent(record: LinkRecord | None) -> bool:
    """Return whether one end reports a link as down but still forwards over it."""
    return record is not None and record.silence in (UNRESPONSIVE, DISCONNECTED)


def fallback_of(facts: FactIndex, graph: Graph, silent: Iterable[tuple[PeerName, PeerName]]) -> Fallback | None:
    """Return this host's fallback routes, or None if it needs none.

    `graph` has the established links. `silent` has the writer and the other end of each record that `is_silent`.
    """
    me, indices = PeerName(facts.me.peer), graph.indices
    links = [(writer, peer) for writer, peer in silent if writer != peer and writer in indices and peer in indices]
    if not links:
        return None
    reached, adjacency, stalled = graph.reachable(me), list(graph.adjacency), []
    for writer, peer in links:
        back = facts.get(peer, link_key(writer), LinkRecord)
        if back is None or not (back.established or is_silent(back)):
            continue
        if not back.silence:
            stalled.append(peer)
        elif writer in reached and peer in reached:
            continue
        adjacency[indices[writer]] |= 1 << indices[peer]
        adjacency[indices[peer]] |= 1 << indices[writer]
    wider = Graph(graph.names, indices, tuple(adjacency))
    peers = (wider.reachable(me) - reached).union(stalled) - {me}
    return Fallback(wider, peers) if peers else None

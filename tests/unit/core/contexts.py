"""Builds a `Context` with chosen facts, for tests of a single component or view."""

import random

from core.context import Context, FixedNetwork
from core.facts.index import FactIndex
from core.facts.keys import link_key, peer_key
from core.facts.types import LinkRecord, PeerRecord, put
from core.types import PeerName
from crdt.fact import Change, Origin
from crdt.store import Store
from crdt.stream import Stream
from tests.unit.core.playbook import ME, config


def context_of(**settings: object) -> Context:
    """Return the context of a host that knows no facts and reaches no peer."""
    return Context(config(**settings), Store(), FactIndex(Origin(ME, 1)), random.Random(1))


def publish(context: Context, peer: PeerName, *changes: Change, incarnation: int = 1) -> None:
    """Write facts as this host, or receive them from a peer."""
    if peer == context.me:
        for change in changes:
            context.write(change)
        return
    origin = Origin(peer, incarnation)
    stream = context.store.stream(origin) or Stream.empty(origin)
    context.learn(stream.append(changes).delta(stream.head.seq))


def introduce(context: Context, *peers: PeerName, version: str = "1") -> None:
    """Publish the first fact of each peer. The nickname is `n` and the last digit of the peer name."""
    for peer in peers:
        publish(context, peer, put(peer_key(), PeerRecord(f"n{peer[-1]}", version, 6783, 0)))


def reach(context: Context, *peers: PeerName) -> None:
    """Make exactly these peers reachable."""
    context.network = FixedNetwork(reached=frozenset((context.me, *peers)))


def link_to(peer: PeerName, address: str = "10.0.0.9:6783") -> Change:
    """Return the fact of an established link."""
    return put(link_key(peer), LinkRecord(address, True, True, "fastdp"))

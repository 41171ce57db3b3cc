"""Tests when the topology graph is recomputed: eagerly on hosts that need it, and lazily on hosts that only gossip."""

import random

import pytest

from core.context import Context
from core.effects import SetTimer
from core.facts.index import FactIndex
from core.facts.keys import link_key, peer_key
from core.facts.types import LinkRecord, PeerRecord, put
from core.mesh.routing.topology import QUIET_MS_MIN, TIMER, Topology
from core.types import Instant, PeerName
from crdt.fact import Fact, Origin
from crdt.store import Store
from tests.unit.core.playbook import HIGH, LOW, ME, config


class Harness:
    """The topology component of one host, which can receive link facts."""

    def __init__(self, **changes: object) -> None:
        self.context = Context(config(**changes), Store(), FactIndex(Origin(ME, 1)), random.Random(1))
        self.topology = Topology(self.context)
        self._seq = 0

    def advance(self, ms: int) -> None:
        self.context.at = Instant(self.context.at.mono_ms + ms, 0)

    def link(self, first: PeerName, second: PeerName) -> None:
        for writer, neighbour in ((first, second), (second, first)):
            for change in (
                put(peer_key(), PeerRecord("", "", 1, 0)),
                put(link_key(neighbour), LinkRecord("", True, True, "fastdp")),
            ):
                self._seq += 1
                fact = Fact(self._seq, change.key, change.kind, change.body)
                self.context.facts.absorb(Origin(writer, 1), (fact,))


def test_gossip_only_host_recomputes_the_graph_lazily_with_a_rate_limit() -> None:
    harness = Harness(datapath=False, discovery=False)
    harness.link(ME, LOW)
    assert not harness.topology.refresh(), "the graph has not been queried"
    assert harness.topology.reachable(LOW)
    harness.link(LOW, HIGH)
    assert not harness.topology.reachable(HIGH), "the graph was recomputed too recently"
    harness.advance(QUIET_MS_MIN)
    assert harness.topology.reachable(HIGH)
    assert harness.topology.next_hops == {LOW: LOW, HIGH: LOW}
    assert not harness.context.effects, "no timer was needed"


@pytest.mark.parametrize("changes", [{"datapath": True}, {"datapath": False, "discovery": True}])
def test_datapath_or_discovery_host_recomputes_the_graph_eagerly_with_a_rate_limit(changes: dict[str, object]) -> None:
    harness = Harness(**changes)
    harness.link(ME, LOW)
    assert harness.topology.refresh()
    harness.link(LOW, HIGH)
    assert not harness.topology.refresh()
    assert harness.context.effects == [SetTimer(TIMER, QUIET_MS_MIN)]
    before = harness.topology.graph
    assert not harness.topology.reachable(HIGH)
    harness.advance(QUIET_MS_MIN)
    assert harness.topology.timer()
    assert harness.topology.graph is not before
    assert harness.topology.trees == {ME: (None, (LOW,)), LOW: (LOW, ()), HIGH: (LOW, ())}

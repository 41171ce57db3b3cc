"""Tests how `weave why` explains a host."""

from core.views.why.history import HistoryFact
from tests.laws.ipam_cluster import Cluster
from tests.unit.core.views.why.explanations import lines, why


def test_a_peer_is_explained_with_its_route_and_its_incarnations(cluster: Cluster) -> None:
    h1, h2, _ = cluster.hosts
    store = h2.context.store
    stream = store.stream(h1.origin)
    assert stream is not None
    first = stream.get("peer/self")
    assert first is not None
    history = (HistoryFact(1, 1_000, False, h1.origin, first),)
    for query in ("h1", h1.name):
        explanation = why(h2, query, history)
        assert explanation.headline == f"h1 ({h1.name}) is reachable"
        assert lines(explanation)[0] == "traffic is sent to it directly"
        assert "incarnation 1 was first seen by this host" in lines(explanation)
        assert lines(explanation)[-1] == "it owns 32 addresses of 10.32.0.0/26"
    assert why(h1, "h1").headline == f"h1 ({h1.name}) is this host"

"""Property tests of routing: on any graph, unicast is loop-free and a broadcast reaches every host exactly once."""

from __future__ import annotations

from collections import Counter, deque

from hypothesis import given, settings
from hypothesis import strategies as st

from core.facts.index import FactIndex
from core.facts.keys import link_key, peer_key
from core.facts.types import LinkRecord, PeerRecord, gone, put
from core.mesh.routing import Graph, next_hops, trees
from core.mesh.topology import read_graphs
from core.types import PeerName
from crdt.fact import Fact, Origin


@st.composite
def graphs(draw: st.DrawFn, connected: bool = True) -> Graph:
    """Return a graph of 1 to 12 peers: a random tree (when connected) and random links on top."""
    count = draw(st.integers(1, 12))
    names = draw(st.permutations([PeerName(f"p{i:02}") for i in range(count)]))
    links = []
    if connected:
        links = [(names[i], names[draw(st.integers(0, i - 1))]) for i in range(1, count)]
    index = st.integers(0, count - 1)
    links += [(names[a], names[b]) for a, b in draw(st.lists(st.tuples(index, index), max_size=20))]
    return Graph.of(names, links)


def distances(graph: Graph, start: PeerName) -> dict[PeerName, int]:
    """Return hop counts from a plain breadth-first search."""
    found, queue = {start: 0}, deque([start])
    while queue:
        here = queue.popleft()
        for peer in graph.neighbours(here):
            if peer not in found:
                found[peer] = found[here] + 1
                queue.append(peer)
    return found


@given(graphs())
@settings(max_examples=300, deadline=None)
def test_broadcast_reaches_every_host_exactly_once(graph: Graph) -> None:
    roles = {name: trees(graph, name) for name in graph.names}
    for source in graph.names:
        reach = distances(graph, source)
        copies: Counter[PeerName] = Counter()
        queue: deque[tuple[PeerName | None, PeerName]] = deque([(None, source)])
        while queue:
            sender, here = queue.popleft()
            copies[here] += 1
            assert copies[here] == 1
            parent, children = roles[here][source]
            nearer = [peer for peer in graph.neighbours(here) if reach[peer] < reach[here]]
            assert parent == min(nearer, default=None), "all versions must agree on this rule"
            assert parent == sender
            queue.extend((here, child) for child in children)
        assert set(copies) == set(graph.names)


@given(graphs(connected=False))
@settings(max_examples=300, deadline=None)
def test_unicast_routes_are_shortest_paths_to_exactly_the_reachable_hosts(graph: Graph) -> None:
    hops = {name: next_hops(graph, name) for name in graph.names}
    for source in graph.names:
        reach = distances(graph, source)
        assert set(hops[source]) == set(reach) - {source}
        assert graph.reachable(source) == set(reach)
        for destination, distance in reach.items():
            here, steps = source, 0
            while here != destination:
                assert hops[here][destination] in graph.neighbours(here)
                here, steps = hops[here][destination], steps + 1
                assert steps <= distance
            assert steps == distance


@given(graphs(connected=False))
@settings(max_examples=200, deadline=None)
def test_broadcast_trees_exist_exactly_for_reachable_sources(graph: Graph) -> None:
    for me in graph.names:
        roles = trees(graph, me)
        assert set(roles) == graph.reachable(me)
        assert roles[me][0] is None
        assert all(roles[source][0] is not None for source in roles if source != me)


@given(graphs(), st.randoms(use_true_random=False))
@settings(max_examples=100, deadline=None)
def test_routes_do_not_depend_on_the_order_of_peers_and_links(graph: Graph, random: object) -> None:
    links = [(b, a) for a in graph.names for b in graph.neighbours(a)]
    random.shuffle(links)  # type: ignore[attr-defined]
    again = Graph.of(reversed(graph.names), links)
    for me in graph.names:
        assert trees(again, me) == trees(graph, me)
        assert next_hops(again, me) == next_hops(graph, me)


FEW = st.sampled_from("abcd")


@given(st.lists(st.lists(st.tuples(FEW, FEW, st.sampled_from([True, True, False, None])), max_size=8), max_size=12))
@settings(max_examples=300, deadline=None)
def test_graph_has_a_link_only_if_both_ends_report_it_for_any_update_batching(batches) -> None:
    facts, said, read = FactIndex(Origin("a", 1)), {}, None
    changed = facts.watch(LinkRecord)
    for batch in batches:
        for one, other, is_established in batch:
            said[one, other] = is_established
            link = put(link_key(other), LinkRecord("", True, bool(is_established), ""))
            link = gone(link.key, LinkRecord) if is_established is None else link
            for change in (put(peer_key(), PeerRecord("", "", 1, 0)), link):
                facts.absorb(Origin(one, 1), (Fact(1, change.key, change.kind, change.body),))
        read = read_graphs(facts, read, changed)
        changed.clear()
        for graph, counting in zip(read, ({True}, {True, False}), strict=True):
            links = [pair for pair in said if {said[pair], said.get(pair[::-1])} <= counting]
            assert graph == Graph.of({"a", *(one for one, _ in said)}, links)

"""Tests how ties between routes are broken. `tests/laws/test_routing_laws.py` has the laws of routing."""

from core.mesh.routing.routing import Graph, next_hops, possible_next_hops, trees
from core.mesh.routing.stalled_neighbours import Fallback

SQUARE = Graph.of("abcdx", ["ab", "ac", "bd", "cd", "dc", "xx"])
"""There are two shortest paths between `a` and `d`, and none to `x`."""


def test_lower_peer_name_wins_between_equally_short_paths() -> None:
    assert next_hops(SQUARE, "a") == {"b": "b", "c": "c", "d": "b"}
    assert [trees(SQUARE, peer)["a"] for peer in "abcd"] == [(None, ("b", "c")), ("a", ("d",)), ("a", ()), ("b", ())]


def test_link_to_itself_gives_a_peer_no_neighbour() -> None:
    assert SQUARE.neighbours("x") == ()
    assert trees(SQUARE, "x") == {"x": (None, ())}


def test_peer_outside_the_graph_has_no_routes() -> None:
    assert (next_hops(SQUARE, "z"), trees(SQUARE, "z"), SQUARE.reachable("z")) == ({}, {}, frozenset())


def test_route_to_a_stalled_host_avoids_backup_relays() -> None:
    fallback = Fallback(SQUARE, frozenset("d"))
    assert fallback.next_hops("a", {}, backups=()) == {"d": "b"}
    assert fallback.next_hops("a", {}, backups=("b",)) == {"d": "c"}


def test_possible_next_hops_are_those_of_all_shortest_routes() -> None:
    ring = Graph.of("abcdefx", ["ab", "bc", "cd", "de", "ef", "fa"])
    assert [possible_next_hops(ring, "a", peer) for peer in "bcdx"] == [("b",), ("b",), ("b", "f"), ()]

"""Tests the choice of neighbours in a network that is too large for a full mesh."""

import random
from itertools import combinations

import pytest

from core.mesh.connections.neighbour_choice import has_detour, walks
from core.mesh.routing.routing import Graph
from core.types import PeerName

PEERS = [PeerName(f"02:00:00:00:00:{number:02x}") for number in range(20)]
CIRCLES = 2


def chosen_links(peers: list[PeerName]) -> set[tuple[PeerName, PeerName]]:
    graph = Graph.of(peers, ())
    return {(peer, walk[0]) for peer in peers for walk in walks(graph, peer, CIRCLES)}


def test_both_ends_choose_each_link_and_the_links_connect_all_hosts() -> None:
    links = chosen_links(PEERS)
    assert links == {(other, one) for one, other in links}
    assert Graph.of(PEERS, links).reachable(PEERS[0]) == set(PEERS)


def test_new_host_displaces_at_most_one_link_on_each_circle() -> None:
    displaced = chosen_links(PEERS[1:]) - chosen_links(PEERS)
    assert 0 < len(displaced) <= 2 * CIRCLES


@pytest.mark.parametrize("seed", range(5))
def test_dropping_all_links_with_a_detour_at_once_leaves_the_network_connected(seed: int) -> None:
    links = random.Random(seed).sample(list(combinations(PEERS, 2)), 40)
    graph = Graph.of(PEERS, links)
    kept = [link for link in links if not has_detour(graph, *link, CIRCLES)]
    assert len(kept) < len(PEERS)
    assert Graph.of(PEERS, kept).reachable(PEERS[0]) == graph.reachable(PEERS[0])

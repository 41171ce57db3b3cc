"""Tests what a Kubernetes node remembers when it joins another cluster."""

from core.membership.kubernetes_cluster import ClusterMembership
from core.types import PeerName
from crdt.fact import Origin

ME, OTHER = Origin("me", 1), Origin("other", 1)


def test_a_node_remembers_the_other_agents_of_its_previous_cluster() -> None:
    old = ClusterMembership("old", "server")
    assert (old.has_moved_to("old"), old.has_moved_to("new")) == (False, True)
    assert old.leaving([ME, OTHER], PeerName("me")).joined("new", "s2") == ClusterMembership("new", "s2", (OTHER,))


def test_a_move_that_is_repeated_without_the_journal_keeps_the_former_peers() -> None:
    assert ClusterMembership("old", "", (OTHER,)).leaving([], PeerName("me")).former_peers == (OTHER,)


def test_an_unknown_api_server_counts_as_the_same() -> None:
    results = [ClusterMembership("old", saved).is_same_server("a") for saved in ("", "a", "b")]
    assert results == [True, True, False]

"""Tests the tunnels, next hops and broadcast trees that a host wants in its kernel."""

import pytest

from core.kernel.objects import (
    FASTDP,
    SLEEVE,
    BroadcastTree,
    NextHop,
    Tap,
    Tunnel,
)
from core.types import ShortId
from tests.unit.core.frames import PEER_SHORT_ID, SESSION, DatapathHost
from tests.unit.core.playbook import HIGH


def test_neighbour_without_a_data_path_is_reachable_but_has_no_next_hop() -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    assert host.replica.mesh.reachable(HIGH)
    assert not host.replica.mesh.next_hops
    host.path_up(SLEEVE)
    host.fire_timer("mesh/routes")
    assert host.replica.mesh.next_hops == {HIGH: HIGH}


def test_a_tunnel_is_created_once_both_short_ids_are_known() -> None:
    host = DatapathHost()
    assert host.desired_objects(Tap) == [Tap("weave-sleeve", 1376, 6783)]
    host.accept(1, port=7000)
    assert not host.desired_objects(Tunnel)
    host.receive_peer_facts(1)
    tunnel = Tunnel(HIGH, SESSION, False, PEER_SHORT_ID, "10.0.0.9", 7000, False, True, 1376)  # type: ignore[arg-type]  # a number
    assert host.desired_objects(Tunnel) == [tunnel]


def test_transport_change_updates_next_hops_and_trees_but_not_the_graph() -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    host.path_up(FASTDP)
    host.advance(1000)
    host.fire_timer("mesh/routes")
    graph = host.replica.mesh.topology.graph
    fast = host.desired_objects(NextHop, BroadcastTree)
    assert [item.by for item in fast if isinstance(item, NextHop)] == [FASTDP]
    host.path_up(SLEEVE)
    host.path_down(FASTDP)
    host.advance(1000)
    host.fire_timer("mesh/routes")
    assert host.replica.mesh.topology.graph is graph
    slow = host.desired_objects(NextHop, BroadcastTree)
    assert [item.key for item in slow] == [item.key for item in fast]
    assert [item.by for item in slow if isinstance(item, NextHop)] == [SLEEVE]
    own = next(item for item in slow if isinstance(item, BroadcastTree) and item.parent is None)
    remote = next(item for item in slow if isinstance(item, BroadcastTree) and item.parent is not None)
    assert (own.children, own.sleeved) == (((PEER_SHORT_ID, "10.0.0.9"),), (PEER_SHORT_ID,))
    assert (remote.parent, remote.parent_number) == ("10.0.0.9", PEER_SHORT_ID)


@pytest.mark.parametrize(
    ("is_large", "is_connected", "next_hops"),
    [(True, True, [NextHop(ShortId(77), ShortId(77), "10.0.0.9", 6784, FASTDP)]), (True, False, []), (False, True, [])],
    ids=["direct path", "closed direct path", "full mesh"],
)
def test_unpublished_link_is_a_next_hop_only_in_a_large_network_and_while_it_is_connected(
    is_large: bool, is_connected: bool, next_hops: list[NextHop]
) -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    host.path_up(FASTDP)
    if not is_connected:
        host.link_down(1)
    links = host.replica.mesh.sessions.own_links
    links.is_sparse = is_large
    links.withdraw(HIGH)
    assert not host.replica.mesh.next_hops
    assert host.desired_objects(NextHop) == next_hops

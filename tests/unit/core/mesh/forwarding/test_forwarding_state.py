"""Tests the tunnels, next hops and broadcast trees that a host wants in its kernel."""

from __future__ import annotations

from core.kernel.objects import (
    FASTDP,
    SLEEVE,
    BroadcastTree,
    NextHop,
    Tap,
    Tunnel,
)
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

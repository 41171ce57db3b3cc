"""Tests that a container found in the kernel without a record keeps its address, despite concurrent requests."""

from __future__ import annotations

import pytest

from core.events import AttachRequested
from core.kernel.ifnames_and_macs import host_ifname, mac_of
from core.kernel.objects import Bridge, ContainerAddress, ContainerLinkUp, ContainerVeth
from core.replica import Replica
from sim.action import HostIndex
from sim.scenario import HostSpec, Scenario
from sim.world.names import netns_of
from sim.world.world import World

FOUND = {"a": "10.32.0.10/24", "b": "10.32.0.20/24", "c": "10.32.0.30/24"}
"""The containers run on the second host, but their addresses are in the first host's half of the range."""


@pytest.mark.parametrize("ring", ["seed", "consensus"])
@pytest.mark.parametrize("seed", range(3))
def test_attach_request_waits_for_an_orphan_to_reclaim_its_address(ring: str, seed: int) -> None:
    hosts = (HostSpec("owner"), HostSpec("finder", (HostIndex(0),)))
    world = World(str(seed), Scenario(str(seed), hosts, "10.32.0.0/24", ring, 0).configs(), Replica)
    finder = world.hosts[1]
    finder.kernel.leave_behind((Bridge("weave", finder.config.peer, 1376),))
    for name, cidr in FOUND.items():
        place = (name, "ethwe", netns_of(name))
        finder.netns[place[2]] = None
        pair = ContainerVeth(
            *place[:2], host_ifname(*place[:2]), place[2], mac_of(finder.config.peer, *place[:2]), 1376
        )
        finder.kernel.leave_behind((pair, ContainerAddress(*place, cidr), ContainerLinkUp(*place)))
    for host in world.hosts:
        world.start(host)
    for name in FOUND:
        world.apply(finder, AttachRequested(finder.next_request(), name, "ethwe", netns_of(name), (), False))
    world.run(3_000_000)
    assert {name: finder.kernel.addresses_of((name, "ethwe")) for name in FOUND} == {
        name: (cidr,) for name, cidr in FOUND.items()
    }
    assert [len(finder.replica.allocator.held(name)) for name in FOUND] == [1, 1, 1]

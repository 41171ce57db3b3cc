"""Tests that a container found in the kernel without a record keeps its address, despite concurrent requests."""

import pytest

from core.events import AttachRequested
from core.kernel.ifnames_and_macs import host_ifname, mac_of
from core.kernel.objects import Bridge, ContainerAddress, ContainerLinkUp, ContainerVeth
from core.replica import Replica
from sim.action import HostIndex
from sim.scenario import HostSpec, Scenario
from sim.world.names import netns_of
from sim.world.world import World

ORPHANS = {"a": "10.32.0.10/24", "b": "10.32.0.20/24", "c": "10.32.0.30/24"}
"""The containers run on the second host, but their addresses are in the first host's half of the range."""


@pytest.mark.parametrize("ring", ["seed", "consensus"])
@pytest.mark.parametrize("seed", range(3))
def test_attach_request_waits_for_an_orphan_to_reclaim_its_address(ring: str, seed: int) -> None:
    hosts = (HostSpec("owner"), HostSpec("finder", (HostIndex(0),)))
    world = World(str(seed), Scenario(str(seed), hosts, "10.32.0.0/24", ring, 0).configs(), Replica)
    orphan_host = world.hosts[1]
    orphan_host.kernel.leave_behind((Bridge("weave", orphan_host.config.peer, 1376),))
    for name, cidr in ORPHANS.items():
        interface = (name, "ethwe", netns_of(name))
        orphan_host.netns[interface[2]] = None
        veth = ContainerVeth(
            *interface[:2],
            host_ifname(*interface[:2]),
            interface[2],
            mac_of(orphan_host.config.peer, *interface[:2]),
            1376,
        )
        orphan_host.kernel.leave_behind((veth, ContainerAddress(*interface, cidr), ContainerLinkUp(*interface)))
    for host in world.hosts:
        world.start(host)
    for name in ORPHANS:
        world.apply(orphan_host, AttachRequested(orphan_host.next_request(), name, "ethwe", netns_of(name), (), False))
    world.run(3_000_000)
    assert {name: orphan_host.kernel.addresses_of((name, "ethwe")) for name in ORPHANS} == {
        name: (cidr,) for name, cidr in ORPHANS.items()
    }
    assert [len(orphan_host.replica.allocator.held(name)) for name in ORPHANS] == [1, 1, 1]

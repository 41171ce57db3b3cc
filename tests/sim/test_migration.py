"""Simulates a migration from Weave Net while both networks allocate addresses, under crashes and partitions."""

from collections import Counter
from dataclasses import replace

import pytest

from core.config import WEAVE_NET, Config, SeedMode
from core.ipam.allocation.delayed_release import RELEASE_DELAY_MS
from core.kernel.ifnames_and_macs import host_ifname, inner_ifname
from core.kernel.objects import Bridge, LibnetworkVeth
from core.replica import Replica
from core.types import address_of
from sim.expected.state import Violation
from sim.migration import UNIVERSE, migrate
from sim.world.names import peer_name
from sim.world.world import World

pytestmark = pytest.mark.nightly("a whole migration from Weave Net")


def test_migration_neither_changes_nor_duplicates_an_address() -> None:
    steps = sum((Counter(migrate(seed)) for seed in range(8)), Counter())
    assert len(steps) == 8, "every kind of step was run"


def test_host_that_inherits_more_addresses_than_it_owned_is_a_violation() -> None:
    def inherit_everything(config, *rest):
        everything = tuple((part.lo, part.hi) for part in UNIVERSE.parts)
        return Replica(replace(config, seed=replace(config.seed, inherited=everything)), *rest)

    with pytest.raises(Violation):
        [migrate(seed, inherit_everything) for seed in range(8)]


def test_lease_of_an_adopted_docker_endpoint_outlives_a_restart() -> None:
    everything = tuple((part.lo, part.hi) for part in UNIVERSE.parts)
    config = Config(peer_name(0), "h0", universe=UNIVERSE, seed=SeedMode("seed", (WEAVE_NET,), 0, everything))
    world = World("endpoint", (config,), Replica)
    (host,) = world.hosts
    names = host_ifname("e1", "ethwe"), inner_ifname("e1", "ethwe")
    pair = LibnetworkVeth("e1", "ethwe", *names, "0a:00:00:00:00:01", config.mtu, ("10.32.0.9/26",))
    host.kernel.leave_behind((Bridge(config.bridge, config.peer, config.mtu), pair))
    for _ in range(2):
        world.start(host)
        world.run(world.now_us + 3 * RELEASE_DELAY_MS * 1000)
        assert host.replica.allocator.leases.at(address_of("10.32.0.9")) is not None
        world.crash(host, power=False)

"""Tests the host configurations that a scenario describes."""

from typing import Any

from core.config import SeedMode
from core.ipam.address_range import universe_of
from sim.scenario import HostSpec, Scenario
from tests.unit.sim.watched import A, B

TWO: list[dict[str, Any]] = [{"nickname": "a"}, {"nickname": "b"}]


def test_hosts_can_override_the_ip_range_and_seed_mode() -> None:
    hosts = (
        HostSpec("a"),
        HostSpec("b", universe="10.9.0.0/24", ring="seed", among=(B,)),
        HostSpec("c", universe="none", ring="consensus", among=(A, B)),
    )
    first, second, third = Scenario("1", hosts, "10.32.0.0/24", "seed", 0).configs()
    names = tuple(config.peer for config in (first, second, third))
    assert (first.universe, first.seed) == (universe_of("10.32.0.0/24"), SeedMode("seed", names))
    assert (second.universe, second.seed) == (universe_of("10.9.0.0/24"), SeedMode("seed", names[1:2]))
    assert (third.universe, third.seed) == (None, SeedMode("consensus", (), 2))

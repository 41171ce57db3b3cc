"""Tests the settings that a simulated machine derives from its configuration."""

from sim.scenario import HostSpec
from sim.world.host import is_managed
from tests.unit.sim.watched import A, SimulatedNetwork


def test_only_addresses_in_the_range_of_the_host_are_managed() -> None:
    allocating, other = SimulatedNetwork(
        (HostSpec("a", among=(A,)), HostSpec("b", (A,), "none")), kernels=False
    ).world.hosts
    assert [is_managed(allocating, text) for text in ("10.32.0.255", "10.32.1.0", "fd00::1")] == [True, False, False]
    assert not is_managed(other, "10.32.0.1")

"""Tests when the simulator reinstalls a host, and what the host loses."""

import pytest

from sim.actions import AllocateAddresses, Kill
from sim.faults.reinstalls import Reinstall
from sim.world.names import peer_name
from tests.unit.sim.watched import A, B, SimulatedNetwork


def test_reinstall_is_skipped_unless_it_is_allowed_and_all_hosts_agree() -> None:
    for allow, before in (((), ()), (("two-rings",), (Kill(B),))):
        network = SimulatedNetwork(kernels=False, allow=allow)
        network.wait(5_000)
        assert network.perform(*before, Reinstall(A))[-1] is False


@pytest.mark.parametrize("renamed", [False, True])
def test_reinstalled_host_has_lost_its_users_and_its_journal(renamed: bool) -> None:
    network = SimulatedNetwork(kernels=False, allow=("two-rings",))
    network.perform(AllocateAddresses(A, ("c1",)))
    network.wait(5_000)
    host = network.world.hosts[A]
    assert network.perform(Reinstall(A, renamed)) == [True]
    assert network.simulation.expected.users[A] == {}
    assert not host.replica.allocator.held("c1")
    assert (host.config.peer != peer_name(A)) == renamed

"""Tests simulated kernel faults: agents repair the damage, sooner if they are notified, and the faults are cleared."""

import pytest

from core.kernel.objects import Bridge, ContainerVeth
from sim.actions import (
    Action,
    Attach,
    CreateForeignDevice,
    DeleteForeignDevice,
    DeleteKernelObject,
    DropNetlinkEvents,
    FailKernelOperations,
    Heal,
    HostIndex,
    Kill,
    LeaveStaleObjects,
    RestoreNetlinkEvents,
    Split,
    Start,
    UnplugVeth,
)
from sim.world.netlink import FAULTS
from tests.unit.sim.watched import TWO, A, B, SimulatedNetwork

SOON_MS = 1_000
SWEEP_MS = 62_000
ADDRESS = "address web ethwe 10.32.0.1/24"


@pytest.fixture
def network() -> SimulatedNetwork:
    """Return two hosts with a container each."""
    network = SimulatedNetwork(TWO)
    network.perform(Attach(A, "web"), Attach(B, "db"))
    network.wait(3_000)
    assert has(network, A, ADDRESS)
    return network


def has(network: SimulatedNetwork, host: HostIndex, key: str) -> bool:
    return key in [" ".join(item.key) for item in network.world.hosts[host].kernel.observe()]


def is_in_desired_state(network: SimulatedNetwork, host: HostIndex) -> bool:
    """Return whether a host's kernel is in the desired state."""
    replica = network.world.hosts[host].replica
    return set(network.world.hosts[host].kernel.observe()) == set(replica.desired())  # type: ignore[union-attr]


@pytest.mark.parametrize("key", ["bridge weave", "vxlan vxlan-6784", "endpoint web ethwe", "up web ethwe"])
def test_lost_link_triggers_a_notification_and_is_repaired_within_a_second(network: SimulatedNetwork, key: str) -> None:
    assert network.perform(DeleteKernelObject(A, key)) == [True]
    assert not is_in_desired_state(network, A)
    network.wait(SOON_MS)
    assert is_in_desired_state(network, A)


def test_lost_address_without_a_notification_is_repaired_by_the_periodic_sweep(network: SimulatedNetwork) -> None:
    network.perform(DeleteKernelObject(A, ADDRESS))
    network.wait(SOON_MS)
    assert not has(network, A, ADDRESS)
    network.wait(SWEEP_MS)
    assert is_in_desired_state(network, A)


def test_suppressed_netlink_notifications_delay_the_repair_until_the_sweep(network: SimulatedNetwork) -> None:
    network.perform(DropNetlinkEvents(A), DeleteKernelObject(A, "up web ethwe"), RestoreNetlinkEvents(A))
    network.wait(SOON_MS)
    assert not is_in_desired_state(network, A)
    network.wait(SWEEP_MS)
    assert is_in_desired_state(network, A)


def test_interface_removed_from_the_bridge_is_reattached_and_not_recreated(network: SimulatedNetwork) -> None:
    kernel = network.world.hosts[A].kernel
    (before,) = kernel.tables().plugs
    assert network.perform(UnplugVeth(A, "endpoint web ethwe"), UnplugVeth(A, ADDRESS)) == [True, False]
    network.wait(SOON_MS)
    assert is_in_desired_state(network, A)
    assert list(kernel.tables().plugs) == [before], "the same interface"


def test_foreign_device_with_our_name_is_reported_and_left_alone_until_removed(network: SimulatedNetwork) -> None:
    host = network.world.hosts[A]
    assert network.perform(CreateForeignDevice(A, "bridge weave"), CreateForeignDevice(A, "vxlan vxlan-6784")) == [
        True,
        False,
    ]
    network.wait(SOON_MS)
    assert [item.key for item in host.kernel.foreign] == [("bridge", "weave")]
    assert not any(isinstance(item, Bridge) for item in host.kernel.observe())
    status = host.replica.describe(host.clock.at(network.world.now_us))  # type: ignore[union-attr]
    assert [failure.what for failure in status.kernel if "not ours" in failure.why] == ["create bridge weave"]
    assert network.perform(DeleteForeignDevice(A), DeleteForeignDevice(A)) == [True, False]
    network.wait(12_000)
    assert is_in_desired_state(network, A)


def test_orphan_is_kept_during_a_partition_and_removed_after_it_heals(network: SimulatedNetwork) -> None:
    number = network.world.hosts[A].kernel.tables().number
    assert network.perform(LeaveStaleObjects(B, "old", number, False)) == [False], "the agent is running"
    network.perform(Kill(B), Split((B,)))
    assert network.perform(LeaveStaleObjects(B, "old", number, True), LeaveStaleObjects(B, "old", 1, True)) == [
        True,
        False,
    ]
    network.perform(Start(B))
    network.wait(SOON_MS)
    assert has(network, B, "endpoint old ethwe"), "A might hold records that B has lost"
    network.perform(Heal())
    network.wait(20_000)
    assert is_in_desired_state(network, B)
    assert has(network, B, "endpoint db ethwe")


@pytest.mark.parametrize("kind", FAULTS)
def test_containers_are_attached_despite_transient_kernel_faults(network: SimulatedNetwork, kind: str) -> None:
    network.perform(FailKernelOperations(A, 40, kind))
    for index in range(5):
        network.perform(Attach(A, f"c{index}"))
    network.settle()
    veths = [item for item in network.world.hosts[A].kernel.observe() if isinstance(item, ContainerVeth)]
    assert len(veths) == 6 or kind == "refused"


def test_unknown_kind_of_kernel_fault_is_skipped(network: SimulatedNetwork) -> None:
    assert network.perform(FailKernelOperations(A, 40, "bad luck")) == [False]


def test_all_kernel_faults_are_cleared_when_the_fault_phase_ends() -> None:
    network = SimulatedNetwork(TWO)
    faults: list[Action] = [FailKernelOperations(A, 95, kind) for kind in FAULTS]
    network.perform(*faults, DropNetlinkEvents(A), CreateForeignDevice(B, "bridge weave"), Attach(A, "web"))
    network.settle()
    assert network.world.hosts[B].kernel.foreign == ()
    assert not network.world.hosts[A].netlink.is_mute


def test_orphan_fault_is_skipped_without_simulated_kernels() -> None:
    network = SimulatedNetwork(kernels=False)
    assert network.perform(Kill(B), LeaveStaleObjects(B, "old", 7, False)) == [True, False]

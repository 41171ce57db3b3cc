"""Tests that a host whose disk is full, read-only or stalled does not keep a dead neighbour alive for the others."""

import pytest

from core.health.problems import Problem
from core.replica import Replica
from sim.actions import Attach, Cut, CutPower, FillDisk, FreeDiskSpace, Heal, MountReadOnly, Reset, Split, StallDisk
from sim.checks.expectations import lines_of
from sim.scenario import HostSpec
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

SERVER_AND_HOMES = (HostSpec("a"), HostSpec("b", (A,), behind_nat=True), HostSpec("c", (A,), behind_nat=True))
DEADLINE_MS = 60_000
DISK_FAULTS = {"full": FillDisk(A), "read-only": MountReadOnly(A), "stalled": StallDisk(A)}


def with_failed_disk(fault: str = "full", hosts: tuple[HostSpec, ...] = THREE) -> SimulatedNetwork:
    """Return a network in which the disk of a has failed, and c runs `web`."""
    network = SimulatedNetwork(hosts, kernels=True)
    network.perform(Attach(C, "web"))
    network.wait(15_000)
    network.perform(DISK_FAULTS[fault])
    assert b_resolves_web(network)
    return network


def replica_of_b(network: SimulatedNetwork) -> Replica:
    replica = network.world.hosts[B].replica
    assert isinstance(replica, Replica)
    return replica


def b_resolves_web(network: SimulatedNetwork) -> bool:
    return any(line.startswith("web.") for line in lines_of(network.simulation, network.world.hosts[B], "names"))


def failed_disks_seen_by_b(network: SimulatedNetwork) -> list[str]:
    problems = replica_of_b(network).mesh.problems()
    return [problem.subject for problem in problems if problem.kind == Problem.PEER_JOURNAL_UNWRITABLE]


@pytest.mark.parametrize("hosts", [THREE, SERVER_AND_HOMES], ids=["full mesh", "server and homes"])
@pytest.mark.parametrize("fault", ["full", "read-only", "stalled"])
def test_dead_host_is_dropped_and_the_failed_disk_is_named(fault: str, hosts: tuple[HostSpec, ...]) -> None:
    network = with_failed_disk(fault, hosts)
    network.perform(CutPower(C))
    network.wait(DEADLINE_MS)
    assert not b_resolves_web(network)
    assert [replica_of_b(network).mesh.reachable(host.config.peer) for host in network.world.hosts] == [
        True,
        True,
        False,
    ]
    assert failed_disks_seen_by_b(network) == ["a"]


def test_host_with_another_path_is_kept() -> None:
    network = with_failed_disk()
    network.perform(Cut(A, C), Cut(C, A))
    network.wait(DEADLINE_MS)
    assert b_resolves_web(network)


def test_dropped_host_returns_although_the_disk_is_still_full() -> None:
    network = with_failed_disk(hosts=SERVER_AND_HOMES)
    network.perform(Split((C,)))
    network.wait(DEADLINE_MS)
    assert not b_resolves_web(network)
    network.perform(Heal())
    network.wait(35_000)
    assert b_resolves_web(network)


def test_dead_host_returns_neither_at_a_reconnection_nor_at_the_repair() -> None:
    network = with_failed_disk()
    network.perform(CutPower(C))
    network.wait(DEADLINE_MS)
    for action in (Reset(A, B), FreeDiskSpace(A)):
        network.perform(action)
        for _ in range(500):
            network.wait(50)
            assert not b_resolves_web(network)
    assert failed_disks_seen_by_b(network) == []

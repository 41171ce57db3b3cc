"""Tests what an agent must bring up to date on its own, in situations that no seed produces."""

from dataclasses import replace

from core.kernel.nat_objects import NatRules
from core.policy.workloads import workload_of
from sim.actions import AllocateInSubnet, Expose, Kill, Start
from sim.faults.containers import pod
from sim.world.host import Host
from tests.unit.sim.watched import A, B, SimulatedNetwork


def local_ranges(host: Host) -> tuple[str, ...]:
    return next(item.local for item in host.kernel.observe() if isinstance(item, NatRules))


def test_nat_rules_of_no_masq_local_follow_a_donation_at_once() -> None:
    network = SimulatedNetwork()
    host = network.world.hosts[A]
    host.config = replace(host.config, no_masq_local=True)
    network.perform(Kill(A), Start(A), Expose(A))
    network.wait(20_000)
    assert local_ranges(host) == ("10.32.0.0-10.32.0.127",)
    network.perform(AllocateInSubnet(B, "nested", "10.32.0.64/28"))
    network.wait(1_000)
    assert local_ranges(host) != ("10.32.0.0-10.32.0.127",)


def test_restart_removes_the_labels_of_a_container_without_an_interface() -> None:
    network = SimulatedNetwork()
    host, peer = network.world.hosts
    network.simulation.operate(host, pod("web", "app=a"))
    network.wait(1_000)
    assert workload_of(peer.replica.facts, host.config.peer, "web") is not None
    network.perform(Kill(A), Start(A))
    network.wait(20_000)
    assert workload_of(peer.replica.facts, host.config.peer, "web") is None

"""Tests that the simulator's reachability checks detect injected kernel faults, and report the location and cause."""

from dataclasses import replace

import pytest

from core.kernel.objects import BroadcastTree, ContainerAddress, ContainerLinkUp, ContainerVeth, NextHop, Op, Verb
from sim.actions import Attach, CreateForeignDevice, DeleteKernelObject, HostIndex
from sim.expected.state import Violation
from sim.scenario import HostSpec
from sim.world.host import Host
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

LINE = ((A, C), (C, A))
"""Blocking A and C from each other leaves the line topology A–B–C."""
BEHIND_NAT = (HostSpec("a"), HostSpec("b", (A,), behind_nat=True))


@pytest.fixture
def line() -> SimulatedNetwork:
    """Return three fully reachable hosts in a line, with one container each."""
    network = SimulatedNetwork(THREE, walls=LINE)
    network.perform(Attach(A, "web"), Attach(B, "relay"), Attach(C, "db"))
    network.wait(12_000)
    assert unreachable(network) == []
    return network


def unreachable(network: SimulatedNetwork) -> list[str]:
    return network.run.checks._reachability.unreachable()


def kernel_object(host: Host, kind: type, **fields: object) -> NextHop | BroadcastTree:
    """Return the first object of the given type and field values in a host's kernel."""
    return next(
        item
        for item in host.kernel.observe()
        if isinstance(item, kind) and all(getattr(item, name) == value for name, value in fields.items())
    )


def number(network: SimulatedNetwork, host: HostIndex) -> int:
    return network.world.hosts[host].kernel.tables().number


def test_missing_next_hop_is_reported_with_the_host_that_lacks_it(line: SimulatedNetwork) -> None:
    relay = line.world.hosts[B]
    relay.kernel.lose(kernel_object(relay, NextHop, destination=number(line, C)))
    reason = f"db/ethwe on c: dropped at b, no_hop: to number {number(line, C)}"
    assert [problem.partition(" (path")[0] for problem in unreachable(line)] == [
        f"I9: web/ethwe on a does not reach {reason}",
        f"I9: relay/ethwe on b does not reach {reason}",
    ]


def test_broken_broadcast_tree_is_reported_with_the_unreached_host(line: SimulatedNetwork) -> None:
    relay = line.world.hosts[B]
    tree = kernel_object(relay, BroadcastTree, source=number(line, A))
    relay.kernel.execute(Op(Verb.CHANGE, replace(tree, children=())))
    assert unreachable(line)[0].startswith("I9: a broadcast from a does not reach c, db/ethwe on c")


def test_broadcast_copy_that_its_receiver_drops_is_reported(line: SimulatedNetwork) -> None:
    relay = line.world.hosts[B]
    tree = kernel_object(relay, BroadcastTree, source=number(line, A))
    back = (*tree.children, (number(line, A), tree.parent))
    relay.kernel.execute(Op(Verb.CHANGE, replace(tree, children=back)))
    assert "sent to a host that drops it: dropped at a, loop" in unreachable(line)[0]


def test_link_failure_is_reported_as_the_drop_reason(line: SimulatedNetwork) -> None:
    line.world.network.cut(B, C)
    assert any("dropped at b, cut: to 10.0.0.3" in problem for problem in unreachable(line))


def test_host_behind_a_nat_causes_no_reachability_violation() -> None:
    network = SimulatedNetwork(BEHIND_NAT)
    network.perform(Attach(A, "web"), Attach(B, "db"))
    network.wait(3_000)
    assert len(network.world.traffic.plugs(network.world.hosts[B])) == 1
    assert unreachable(network) == []


def test_frame_delivered_twice_violates_i5(line: SimulatedNetwork) -> None:
    relay, far = line.world.hosts[B], line.world.hosts[C]
    tree = kernel_object(relay, BroadcastTree, source=number(line, A))
    relay.kernel.execute(Op(Verb.CHANGE, replace(tree, children=(*tree.children, *tree.children))))
    assert len(far.kernel.tables().plugs) == 1
    with pytest.raises(Violation, match=r"I5: a frame from .* reached c 2 times, via a>b b>c b>c"):
        unreachable(line)


def execute_wrong_op(network: SimulatedNetwork, verb: Verb, kind: type) -> None:
    """Execute one wrong operation on A's container interface, as an agent with a faulty plan would."""
    host = network.world.hosts[A]
    op = Op(verb, kernel_object(host, kind))
    result = host.kernel.execute(op)
    network.run.checks.operated(host, op, result)


def test_interface_that_is_up_without_an_address_violates_i5(line: SimulatedNetwork) -> None:
    with pytest.raises(Violation, match="I5: web/ethwe on a is up without an address"):
        execute_wrong_op(line, Verb.REMOVE, ContainerAddress)


def test_interface_with_an_address_that_was_not_allocated_is_a_violation(line: SimulatedNetwork) -> None:
    host = line.world.hosts[A]
    veth = kernel_object(host, ContainerVeth)
    op = Op(Verb.CREATE, ContainerAddress("web", "ethwe", veth.netns, "10.32.0.200/24"))
    with pytest.raises(Violation, match=r"is up with 10.32.0.200/24, which it was not granted; it was granted \('10"):
        line.run.checks.operated(host, op, host.kernel.execute(op))


def test_external_damage_is_tolerated_until_the_agent_has_seen_it_and_acts(line: SimulatedNetwork) -> None:
    host = line.world.hosts[A]
    host.kernel.lose(kernel_object(host, ContainerAddress))
    line.run.checks.snapshot()
    host.kernel.dump()
    line.run.checks.snapshot()
    with pytest.raises(Violation, match="up without an address"):
        execute_wrong_op(line, Verb.CREATE, ContainerLinkUp)


def test_conflicting_foreign_device_missing_from_status_is_a_violation(
    line: SimulatedNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("core.kernel.reconciler.Reconciler.failures", ())
    line.perform(CreateForeignDevice(A, "vxlan vxlan-6784"))
    with pytest.raises(Violation, match="a foreign object is named vxlan vxlan-6784 on a"):
        line.wait(20_000)


def test_kernel_that_never_reaches_the_desired_state_violates_i8(
    line: SimulatedNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("core.kernel.reconciler.SWEEP_MS", 10**9)
    monkeypatch.setattr(line.run.checks, "probe", lambda: None)  # I30 would notice first
    for host in line.world.hosts:
        host.replica.reconciler._is_busy = True  # type: ignore[union-attr]  # as if a kernel response was lost
    line.perform(DeleteKernelObject(B, f"hop {number(line, A)}"))
    with pytest.raises(Violation, match=r"I8: kernel of b: missing \['hop .* for 80 s"):
        line.settle()


def test_reachability_check_skips_hosts_without_simulated_kernels() -> None:
    assert unreachable(SimulatedNetwork(THREE, kernels=False)) == []

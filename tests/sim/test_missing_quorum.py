"""Simulates a host that lacks a quorum for its IP range: address requests wait, and the host reports why."""

from core.ipam.allocation.pending_reasons import Obstacle
from core.replica import Replica
from sim.actions import AllocateAddresses, HostIndex, Relaunch
from sim.run import Run
from sim.scenario import Expectation, HostSpec, Scenario, Step

H0, H1, H2 = map(HostIndex, range(3))
RELAUNCHED = Scenario(
    seed="18",
    hosts=(HostSpec("h0"), HostSpec("h1", (H0,)), HostSpec("h2", (H0, H1))),
    universe="10.32.0.0/22",
    ring="seed",
    until_ms=40_000,
    allow=("two-rings",),
    steps=(Step(10_000, Relaunch(H2, "10.32.0.0/25", "consensus")), Step(20_000, AllocateAddresses(H2, ("web",)))),
    expect=(
        Expectation(40_000, (H0, H1, H2), "alarms", "IP allocation is split, …--ipalloc-range: …not divided yet…"),
    ),
)


def test_request_blocked_by_a_reported_ipam_split_is_not_a_violation() -> None:
    run = Run(RELAUNCHED)
    assert not run.play().violation
    replica = run.world.hosts[H2].replica
    assert isinstance(replica, Replica)
    status = replica.allocator.describe()
    assert status is not None
    assert [wait.obstacle for wait in status.pending] == [Obstacle.DISAGREED]

"""Simulates ephemeral hosts that sleep or hibernate, so that their monotonic clock stops."""

import pytest

from adapters.agent.http.report import report
from core.health.drop_counters import Counters
from core.membership.ephemeral_hosts import EphemeralHosts
from core.views.hosts import hosts
from core.views.topology_map.build_snapshot import draw
from sim.actions import AllocateAddresses, Heal, HostIndex, Split, StepClock, Suspend
from sim.expected.state import Violation
from tests.sim.turnover import TIMEOUT_S, Network

pytestmark = pytest.mark.system
H0, H1 = HostIndex(0), HostIndex(1)


def with_block() -> Network:
    """Return a permanent and an ephemeral host, which can allocate without asking for addresses."""
    network = Network("pe")
    network.do(AllocateAddresses(H1, ("first",)), then_s=130)
    return network


def asleep_until_removed() -> Network:
    network = with_block()
    network.do(Split((H1,)), Suspend(H1, 3 * TIMEOUT_S * 1000), then_s=3 * TIMEOUT_S)
    assert network.owners().keys() == {"h0"}
    return network


@pytest.mark.parametrize("awake_s", [0, 12, 25, 35])
def test_host_that_wakes_after_its_removal_allocates_only_when_it_has_rejoined(awake_s: int) -> None:
    network = asleep_until_removed()
    network.wait(awake_s)
    network.do(AllocateAddresses(H1, ("web",)), then_s=60)
    assert not network.address(H1, "web")
    network.do(Heal(), then_s=100)
    assert network.address(H1, "web")


def test_invariant_catches_a_lease_that_ignores_the_time_asleep(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(EphemeralHosts, "count_sleep", lambda _: None)
    network = asleep_until_removed()
    with pytest.raises(Violation, match="I19: h1 allocated"):
        network.do(AllocateAddresses(H1, ("web",)))


def test_short_sleeps_add_up() -> None:
    network = with_block()
    network.do(Split((H1,)), then_s=0)
    for _ in range(4):
        network.do(Suspend(H1, 100_000), then_s=106)
    assert network.owners().keys() == {"h0"}
    network.do(AllocateAddresses(H1, ("web",)))
    assert not network.address(H1, "web")


def test_short_sleep_does_not_delay_allocation() -> None:
    network = with_block()
    network.do(Suspend(H1, 60_000), then_s=60)
    network.do(AllocateAddresses(H1, ("web",)))
    assert network.address(H1, "web")


def test_clock_that_is_stepped_again_and_again_does_not_delay_allocation() -> None:
    network = with_block()
    for step_ms in (-3_600_000, *[5_000] * 40):
        network.do(StepClock(H1, step_ms), then_s=20)
        assert not network.replica(H1).allocator.is_suspended


def test_large_clock_step_delays_allocation_by_a_minute_at_most() -> None:
    network = with_block()
    network.do(StepClock(H1, 3_600_000), AllocateAddresses(H1, ("web",)), then_s=62)
    assert network.address(H1, "web")


def test_ephemeral_hosts_are_marked_in_the_host_list_the_report_and_the_web_ui() -> None:
    network = with_block()
    replica, world = network.replica(H0), network.run.world
    status = replica.describe(world.hosts[H0].clock.at(world.now_us))
    expected = {"h0": False, "h1": True}
    assert {host["NickName"]: host["Ephemeral"] for host in hosts(status, replica.facts)} == expected
    assert {peer["NickName"]: peer["Ephemeral"] for peer in report(status, Counters())["Router"]["Peers"]} == expected
    peers = draw(status, replica.facts)["peers"].values()
    assert {peer["nickname"]: peer["is_ephemeral"] for peer in peers} == expected

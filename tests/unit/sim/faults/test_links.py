"""Tests that simulated network faults affect agents as real ones do, and are cleared when the fault phase ends."""

import pytest

from core.events import DialFailed, LinkDown, LinkUp, ProtocolViolated, Received
from core.protocol.messages import Deltas
from sim.actions import (
    Action,
    AllocateAddresses,
    Attach,
    BlackHole,
    Corrupt,
    Cut,
    Delay,
    ExpireNatMappings,
    HostIndex,
    ImpairLink,
    MakeHalfOpen,
    Reset,
    RestartNat,
    StallLink,
    Throttle,
)
from sim.faults.links import CLOG_MAX_MS
from sim.scenario import HostSpec
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

BEHIND_NAT = (HostSpec("a"), HostSpec("b", (A,), behind_nat=True))


def arrivals(network: SimulatedNetwork, host: HostIndex) -> list[int]:
    """Return the times at which a host received deltas, in virtual milliseconds."""
    return [
        at_ms
        for at_ms, index, event, _ in network.history
        if index == host and isinstance(event, Received) and isinstance(event.message, Deltas)
    ]


def test_link_latency_delays_replication() -> None:
    network = SimulatedNetwork()
    network.perform(Delay(A, B, 400_000, 0, 0), Attach(A, "web"))
    network.clear_history()
    network.wait(3_000)
    assert arrivals(network, B)[0] >= 1_000 + 2 * 400, "the announcement and the delta each cross the slow link"


def test_bandwidth_limit_delays_large_updates_without_closing_the_connection() -> None:
    network = SimulatedNetwork()
    network.perform(Throttle(A, B, 1_000, 60_000))
    network.clear_history()
    network.perform(AllocateAddresses(A, tuple(f"c{index}" for index in range(40))))
    network.wait(20_000)
    assert arrivals(network, B)[-1] > 3_000, "40 facts of about 100 bytes each"
    assert not network.events(B, LinkDown)


def test_stalled_link_holds_all_messages_without_closing_the_connection() -> None:
    network = SimulatedNetwork()
    network.perform(StallLink(A, B, 20_000), Attach(A, "web"))
    network.clear_history()
    network.wait(19_900)
    assert network.events(B, Received) == []
    network.wait(5_000)
    assert network.events(B, Received)
    assert not network.events(B, LinkDown)
    assert network.are_equal()


def test_corrupted_data_makes_the_agent_disconnect_and_reconnect() -> None:
    network = SimulatedNetwork()
    network.perform(Corrupt(A, B, 95), Attach(A, "web"))
    network.clear_history()
    network.wait(30_000)
    assert network.events(B, ProtocolViolated)
    assert network.events(B, LinkUp)
    network.perform(Corrupt(A, B, 0))
    network.wait(60_000)
    assert network.are_equal()


def test_mtu_black_hole_times_out_the_connection_on_a_large_message() -> None:
    network = SimulatedNetwork()
    network.perform(BlackHole(A, B, 100))
    network.clear_history()
    network.perform(Attach(A, "web"))
    network.wait(29_000)
    assert not network.events(A, LinkDown), "heartbeats and announcements are small"
    network.wait(15_000)
    assert "connection timed out" in [event.reason for event in network.events(A, LinkDown)]
    network.perform(BlackHole(A, B, 0))
    network.wait(60_000)
    assert network.are_equal()


def test_severed_connection_is_half_open_until_the_hosts_reconnect() -> None:
    network = SimulatedNetwork()
    network.perform(Cut(B, A))
    network.wait(100)
    network.clear_history()
    network.perform(MakeHalfOpen(A, B))
    network.wait(1_000)
    assert len(network.events(A, LinkDown)) == 1
    assert network.events(B, LinkDown) == []
    network.settle()
    network.wait(30_000)
    assert network.links(A) == network.links(B) == 1


def test_tcp_reset_closes_both_ends_and_the_hosts_reconnect() -> None:
    network = SimulatedNetwork()
    network.perform(Reset(A, B))
    assert network.links(A) == network.links(B) == 0
    network.wait(10_000)
    assert network.links(A) == network.links(B) == 1


def test_host_behind_a_nat_connects_outbound_but_cannot_be_dialled() -> None:
    network = SimulatedNetwork((HostSpec("a", (B,)), BEHIND_NAT[1]))
    network.wait(10_000)
    assert "connection timed out" in [event.reason for event in network.events(A, DialFailed)]
    assert [event.outbound for event in network.events(A, LinkUp)] == [False]
    assert network.links(A) == network.links(B) == 1


def test_heartbeats_keep_a_nat_mapping_with_a_15_second_timeout_alive() -> None:
    network = SimulatedNetwork(BEHIND_NAT)
    network.perform(ExpireNatMappings(B, 15_000))
    network.clear_history()
    network.wait(200_000)
    assert network.events(B, LinkDown) == network.events(A, LinkDown) == []


def test_nat_timeout_shorter_than_the_heartbeat_interval_causes_reconnects() -> None:
    network = SimulatedNetwork(BEHIND_NAT)
    network.perform(ExpireNatMappings(B, 3_000))
    network.clear_history()
    network.wait(200_000)
    assert network.events(A, LinkDown) or network.events(B, LinkDown)
    assert len(network.events(B, LinkUp)) > 1
    network.settle()


def test_nat_restart_causes_a_reconnect() -> None:
    network = SimulatedNetwork(BEHIND_NAT)
    network.perform(RestartNat(B))
    network.clear_history()
    network.wait(60_000)
    assert network.events(B, LinkUp)
    assert network.links(A) == network.links(B) == 1


def test_hosts_converge_after_all_link_faults_at_once() -> None:
    network = SimulatedNetwork(THREE)
    for source, target in ((A, B), (B, C), (C, A)):
        network.perform(
            Delay(source, target, 10_000, 20_000, 60),
            ImpairLink(source, target, 40, 40, 40),
            Throttle(source, target, 2_000, 4_000),
            StallLink(source, target, 9_000),
            Corrupt(source, target, 30),
            BlackHole(source, target, 500),
        )
    network.perform(Attach(A, "one"), Attach(B, "two"))
    network.wait(60_000)
    network.settle()
    assert network.are_equal()


@pytest.mark.parametrize(
    "action",
    [
        Delay(A, A, 1, 1, 0),
        Delay(A, B, -1, 0, 0),
        Delay(A, B, 1, -1, 0),
        Delay(A, C, 1, 1, 0),
        ImpairLink(B, B, 1, 1, 1),
        Throttle(A, B, -1, 1),
        Throttle(A, B, 1, -1),
        StallLink(A, B, 0),
        StallLink(C, A, 5),
        Corrupt(A, A, 5),
        BlackHole(A, B, -5),
        MakeHalfOpen(A, C),
        MakeHalfOpen(A, A),
        ExpireNatMappings(A, 5_000),
        ExpireNatMappings(B, -1),
        RestartNat(A),
    ],
)
def test_invalid_or_inapplicable_link_fault_is_skipped(action: Action) -> None:
    network = SimulatedNetwork((*BEHIND_NAT, HostSpec("c", (B,))), walls=((A, C), (C, A)))
    assert network.perform(action) == [False]


def test_probabilities_other_than_loss_stay_below_100_percent_and_link_stalls_are_capped() -> None:
    network = SimulatedNetwork()
    network.perform(ImpairLink(A, B, 100, 100, 100), Corrupt(A, B, 1_000), Delay(A, B, 10, 10, 100))
    path = network.world.network._link(A, B).path
    probabilities = (path.repeat_percent, path.corrupt_percent, path.tail_percent)
    assert max(probabilities) < 100
    network.perform(StallLink(A, B, 10**9))
    assert network.world.network._link(A, B).clogged_until_us == network.world.now_us + CLOG_MAX_MS * 1_000

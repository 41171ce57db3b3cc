"""Tests that simulated TCP connections preserve order, stall, reset and become half-open like real ones."""

import pytest

from core.protocol.messages import Digest, Have
from crdt.fact import Origin
from sim.world.latency_and_loss import STALL_US, Path
from sim.world.names import peer_name
from sim.world.tcp_connections import TCP_TIMEOUT_US
from tests.unit.sim.cables import LATENCY_US, NetworkHarness

S = 1_000_000
RESET = "connection reset by peer"
LARGE = Have(tuple((Origin(peer_name(index), 1), 1) for index in range(100)))
"""A message of about 2,000 bytes."""


@pytest.fixture
def harness() -> NetworkHarness:
    return NetworkHarness()


def test_connection_delivers_in_order_despite_loss_duplication_and_reordering() -> None:
    harness = NetworkHarness(
        Path(1_000, 30_000, tail_percent=50, loss_percent=20, repeat_percent=50, shuffle_percent=50)
    )
    connection, near, _ = harness.connect()
    harness.run(20 * S)
    harness.send_digests(connection, near, *range(300))
    harness.run(200 * S)
    assert harness.numbers(1) == list(range(300)), "nothing is lost, duplicated or reordered"


def test_messages_on_different_connections_can_be_reordered() -> None:
    harness = NetworkHarness(Path(1_000, 30_000))
    first, second = harness.connect(), harness.connect()
    harness.run(S)
    for number in range(0, 40, 2):
        harness.send_digests(first[0], first[1], number)
        harness.send_digests(second[0], second[1], number + 1)
    harness.run(2 * S)
    assert sorted(harness.numbers(1)) == list(range(40)) != harness.numbers(1)


def test_established_connection_carries_messages_in_both_directions(harness: NetworkHarness) -> None:
    connection, near, far = harness.connect()
    assert far.is_open
    harness.send_digests(connection, near, 7)
    harness.send_digests(connection, far, 8)
    harness.run(S)
    assert (harness.numbers(1), harness.numbers(0)) == ([7], [8])


def test_connection_that_is_not_accepted_is_reset(harness: NetworkHarness) -> None:
    harness.rejecting[1] = None
    connection, _, far = harness.connect()
    harness.run(S)
    assert harness.close_reasons(0) == [RESET]
    assert not far.is_open
    assert connection not in harness.network.connections


def test_link_failure_holds_messages_until_it_heals(harness: NetworkHarness) -> None:
    connection, near, far = harness.connect()
    harness.network.cut(0, 1)
    harness.send_digests(connection, near, 1, 2)
    harness.send_digests(connection, far, 3)
    harness.run(5 * S)
    assert (harness.numbers(1), harness.numbers(0)) == ([], [3]), "the reverse direction still works"
    harness.network.heal()
    harness.run(6 * S)
    assert harness.numbers(1) == [1, 2]
    assert harness.events[-1][0] > 5 * S + STALL_US


def test_sender_times_out_on_a_failed_link_and_the_half_open_peer_is_reset_on_send(harness: NetworkHarness) -> None:
    connection, near, far = harness.connect()
    harness.network.cut(0, 1)
    harness.send_digests(connection, near, 1)
    harness.run(harness.now_us + TCP_TIMEOUT_US)
    assert harness.close_reasons(0) == ["connection timed out"]
    assert far.is_open, "half-open"
    harness.network.heal()
    harness.send_digests(connection, far, 2)
    harness.run(harness.now_us + S)
    assert harness.close_reasons(1) == [RESET]
    assert harness.numbers(0) == []
    assert connection not in harness.network.connections


def test_severed_connection_stays_half_open_until_the_peer_sends(harness: NetworkHarness) -> None:
    connection, near, far = harness.connect()
    harness.network.sever(connection, near)
    harness.run(60 * S)
    assert harness.close_reasons(0) == [RESET]
    assert harness.close_reasons(1) == []
    harness.send_digests(connection, far, 1)
    harness.run(61 * S)
    assert harness.close_reasons(1) == [RESET]


def test_powered_off_host_sends_no_reset_until_it_is_back(harness: NetworkHarness) -> None:
    connection, near, far = harness.connect()
    harness.powered_off[0] = None
    harness.network.close(connection, near, silent=True)
    harness.send_digests(connection, far, 1)
    harness.run(60 * S)
    assert harness.events == []
    del harness.powered_off[0]
    harness.send_digests(connection, far, 2)
    harness.run(61 * S)
    assert harness.close_reasons(1) == [RESET], "the rebooted host has no state for this connection"


def test_eof_is_delivered_after_the_data_sent_before_the_close(harness: NetworkHarness) -> None:
    connection, near, far = harness.connect()
    harness.send_digests(connection, near, 1)
    harness.network.close(connection, near)
    harness.send_digests(connection, far, 2)
    harness.run(S)
    assert [event for _, _, event in harness.events] == [Digest(1), "EOF"], "data sent to a closed end is dropped"
    assert connection not in harness.network.connections


def test_reset_discards_data_in_flight(harness: NetworkHarness) -> None:
    connection, near, _ = harness.connect()
    harness.send_digests(connection, near, 1)
    harness.network.reset(connection)
    harness.run(S)
    assert harness.numbers(1) == []
    assert (harness.close_reasons(0), harness.close_reasons(1)) == ([RESET], [RESET])


def test_nothing_is_delivered_after_corrupted_data(harness: NetworkHarness) -> None:
    connection, near, _ = harness.connect()
    harness.network.change(0, 1, corrupt_percent=100)
    harness.send_digests(connection, near, 1)
    harness.network.change(0, 1, corrupt_percent=0)
    harness.send_digests(connection, near, 2)
    harness.run(S)
    assert [event for _, _, event in harness.events] == ["garbage"]


def test_mtu_black_hole_blocks_a_large_message_and_later_ones_until_tcp_times_out(harness: NetworkHarness) -> None:
    connection, near, far = harness.connect()
    harness.network.change(0, 1, size_max=1_000)
    harness.send_digests(connection, near, 1)
    harness.network.send(connection, near, LARGE)
    harness.send_digests(connection, near, 2)
    harness.network.send(connection, far, LARGE)
    begin_us = harness.now_us
    harness.run(begin_us + TCP_TIMEOUT_US - 1)
    assert harness.numbers(1) == [1]
    assert harness.events[-1][1:] == (0, LARGE), "the other direction is unaffected"
    harness.run(begin_us + TCP_TIMEOUT_US)
    assert harness.close_reasons(0) == ["connection timed out"]


def test_messages_held_by_an_mtu_black_hole_arrive_when_it_is_cleared(harness: NetworkHarness) -> None:
    connection, near, _ = harness.connect()
    harness.network.change(0, 1, size_max=1_000)
    harness.network.send(connection, near, LARGE)
    harness.send_digests(connection, near, 2)
    harness.run(10 * S)
    harness.network.end_link_faults()
    harness.run(11 * S)
    assert [event for _, _, event in harness.events] == [LARGE, Digest(2)]


def test_bandwidth_limit_delays_a_message_by_the_bytes_queued_before_it(harness: NetworkHarness) -> None:
    connection, near, _ = harness.connect()
    harness.network.change(0, 1, bytes_per_s=1_000)
    begin_us = harness.now_us
    harness.network.send(connection, near, LARGE)
    harness.send_digests(connection, near, 1)
    harness.run(60 * S)
    (large_us, _, _), (small_us, _, _) = harness.events
    assert 1.8 * S < large_us - begin_us < 2.6 * S
    assert 10_000 < small_us - large_us < 40_000


def test_messages_dropped_by_a_full_queue_are_retransmitted(harness: NetworkHarness) -> None:
    connection, near, _ = harness.connect()
    harness.network.change(0, 1, bytes_per_s=100_000, queue_size=1_000)
    begin_us = harness.now_us
    for _ in range(3):
        harness.network.send(connection, near, LARGE)
    harness.run(60 * S)
    spent_us = harness.events[-1][0] - begin_us
    assert 2 * STALL_US < spent_us < 2 * STALL_US + 200_000


def test_new_connection_does_not_queue_behind_the_data_of_a_reset_one(harness: NetworkHarness) -> None:
    connection, near, _ = harness.connect()
    harness.network.change(0, 1, bytes_per_s=100)
    harness.network.send(connection, near, LARGE)
    harness.network.reset(connection)
    connection, near, _ = harness.connect()
    begin_us = harness.now_us
    harness.send_digests(connection, near, 1)
    harness.run(60 * S)
    assert harness.events[0][0] - begin_us < S


def test_stalled_direction_delivers_all_held_messages_when_the_stall_ends(harness: NetworkHarness) -> None:
    connection, near, far = harness.connect()
    harness.network.clog(0, 1, 9 * S)
    harness.send_digests(connection, near, 1, 2)
    harness.send_digests(connection, far, 3)
    harness.run(60 * S)
    assert [at_us // S for at_us, host, _ in harness.events if host == 1] == [9, 9]
    assert [at_us // S for at_us, host, _ in harness.events if host == 0] == [0]


def test_nat_keeps_active_mappings_and_drops_traffic_on_expired_ones(harness: NetworkHarness) -> None:
    harness.network.put_behind_nat(0)
    connection, near, far = harness.connect()
    nat = harness.network.nat(0)
    assert nat is not None
    nat.expiry_us = 15 * S
    for number in range(6):
        harness.run(harness.now_us + 10 * S)
        harness.send_digests(connection, near, number)
    harness.run(harness.now_us + 10 * S)
    assert harness.numbers(1) == list(range(6)), "a heartbeat keeps it alive"
    harness.run(harness.now_us + 16 * S)
    harness.send_digests(connection, far, 77)
    harness.send_digests(connection, near, 78)
    harness.run(harness.now_us + TCP_TIMEOUT_US)
    assert (harness.numbers(0), harness.numbers(1)) == ([], list(range(6)))
    assert (harness.close_reasons(0), harness.close_reasons(1)) == (["connection timed out"],) * 2


def test_nat_restart_drops_traffic_of_existing_connections_only(harness: NetworkHarness) -> None:
    harness.network.put_behind_nat(0)
    old, old_near, _ = harness.connect()
    nat = harness.network.nat(0)
    assert nat is not None
    nat.restarted_us = harness.now_us
    harness.run(harness.now_us + S)
    new, new_near, _ = harness.connect()
    harness.send_digests(old, old_near, 1)
    harness.send_digests(new, new_near, 2)
    harness.run(harness.now_us + S)
    assert harness.numbers(1) == [2]


def test_ending_link_faults_restores_normal_delivery(harness: NetworkHarness) -> None:
    network = harness.network
    network.change(0, 1, latency_us=5 * S, loss_percent=90, corrupt_percent=100, bytes_per_s=1, size_max=1)
    network.clog(0, 1, 50 * S)
    network.lose(90)
    network.end_link_faults()
    assert network.delay_us(0, 1) == LATENCY_US
    connection, near, _ = harness.connect()
    harness.send_digests(connection, near, 5)
    harness.run(S)
    assert harness.numbers(1) == [5]

"""Simulates gossip among 80 hosts: updates spread quickly and without duplicates, also after a partition heals."""

import pytest

from sim.large_network import LargeNetwork

pytestmark = pytest.mark.nightly("large or long simulations")
SIZE = 80
WRITES = 40


@pytest.fixture(scope="module")
def network() -> LargeNetwork:
    """Return hosts that have formed a mesh. The tests share it, so state carries over from one test to the next."""
    network = LargeNetwork(SIZE, static_links=3)
    assert network.start_in_turn() <= 1
    return network


def test_a_change_costs_one_payload_and_a_few_announcements_per_host(network: LargeNetwork) -> None:
    network.wait(5)
    metrics = network.observe()
    network.write(metrics, WRITES, seconds=WRITES)
    network.converge(1)
    assert metrics.missing == 0
    assert metrics.copies == WRITES * (SIZE - 1), "every host gets it once"
    assert metrics.delay_ms(99) <= 1_000
    assert metrics.size / WRITES / SIZE <= 320, "bytes per write and host, including overhead"


def test_burst_of_changes_reaches_each_host_exactly_once_within_a_second(network: LargeNetwork) -> None:
    metrics = network.observe()
    network.write(metrics, WRITES, seconds=1)
    network.converge(1)
    assert metrics.missing == 0
    assert metrics.copies == WRITES * (SIZE - 1)
    assert metrics.delay_ms(99) <= 1_000


def test_idle_network_sends_only_digests_and_heartbeats_at_a_low_rate(network: LargeNetwork) -> None:
    network.wait(5)
    metrics = network.observe()
    network.wait(60)
    assert metrics.size / 60 / SIZE <= 10
    assert sorted(metrics.messages) == ["Digest", "Heartbeat"]


@pytest.mark.parametrize("cut_s", [10, 60, 600])
def test_partitioned_halves_converge_within_two_seconds_of_healing(network: LargeNetwork, cut_s: int) -> None:
    metrics = network.observe()
    network.split()
    network.write(metrics, WRITES, seconds=5)
    network.wait(cut_s - 5)
    assert metrics.missing > 0, "writes do not cross the partition"
    network.world.network.heal()
    assert network.converge(10) <= 2
    assert metrics.missing == 0
    assert metrics.copies == WRITES * (SIZE - 1)

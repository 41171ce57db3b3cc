"""Tests that simulated links apply their configured latency, jitter, loss, congestion and corruption."""

import random
from dataclasses import replace
from itertools import pairwise

from sim.world.latency_and_loss import SHUFFLE_US, STALL_US, TAIL_MAX_US, Link, Path

PLAIN = Path(latency_us=1_000, jitter_us=500)
SAMPLES = 2_000


def link_with(path: Path) -> Link:
    return Link(random.Random(1), PLAIN, path)


def test_delay_on_a_healthy_link_is_latency_plus_jitter() -> None:
    plain = link_with(PLAIN)
    delays = [plain.stream_us(0, 0) for _ in range(SAMPLES)]
    assert min(delays) >= 1_000
    assert max(delays) <= 1_500
    assert max(delays) - min(delays) > 400


def test_packet_loss_on_a_tcp_connection_causes_retransmission_delays() -> None:
    lossy = link_with(replace(PLAIN, loss_percent=50))
    stalls = [lossy.stream_us(0, 0) // STALL_US for _ in range(SAMPLES)]
    assert 0.45 < sum(stall == 0 for stall in stalls) / SAMPLES < 0.55
    assert max(stalls) > 2, "a retransmission may be lost, too"


def test_network_wide_loss_also_affects_a_healthy_link() -> None:
    plain = link_with(PLAIN)
    assert any(plain.stream_us(0, 30) > STALL_US for _ in range(100))


def test_tail_latency_probability_halves_with_each_doubling_and_is_capped() -> None:
    heavy = link_with(replace(PLAIN, jitter_us=0, tail_percent=50))
    delays = [heavy.stream_us(0, 0) for _ in range(SAMPLES)]
    for longer, shorter in pairwise((8_000, 4_000, 2_000)):
        ratio = sum(delay >= longer for delay in delays) / sum(delay >= shorter for delay in delays)
        assert 0.35 < ratio < 0.65
    assert max(link_with(replace(PLAIN, tail_percent=99)).stream_us(0, 0) for _ in range(9)) <= TAIL_MAX_US


def test_datagrams_are_lost_duplicated_and_reordered_at_the_configured_rates() -> None:
    rough = link_with(replace(PLAIN, loss_percent=25, repeat_percent=20, shuffle_percent=30))
    arrivals = [rough.datagrams_us(0, 0) for _ in range(SAMPLES)]
    counts = [len(copies) for copies in arrivals]
    assert 0.2 < counts.count(0) / SAMPLES < 0.3
    assert 0.1 < counts.count(2) / SAMPLES < 0.2
    late = [delay for copies in arrivals for delay in copies if delay > 1_500]
    assert late
    assert max(late) < 1_500 + SHUFFLE_US


def test_nothing_arrives_before_a_link_stall_ends() -> None:
    stalled = link_with(PLAIN)
    stalled.clogged_until_us = 70_000
    assert stalled.stream_us(20_000, 0) == 50_000
    assert stalled.datagrams_us(20_000, 0) == (50_000,)
    assert stalled.stream_us(70_000, 0) < 2_000


def test_healthy_link_consumes_one_random_number_per_message() -> None:
    link, reference = link_with(PLAIN), random.Random(1)
    link.stream_us(0, 0)
    assert not link.is_garbled()
    reference.random()
    assert link.entropy.random() == reference.random()


def test_corruption_occurs_at_the_configured_rate() -> None:
    noisy = link_with(replace(PLAIN, corrupt_percent=10))
    assert 0.07 < sum(noisy.is_garbled() for _ in range(SAMPLES)) / SAMPLES < 0.13

"""Tests the topology map's per-link traffic rates, computed from the counters of the peers behind each link."""

from core.types import ShortId
from core.views.topology_map.rates import rates
from core.views.topology_map.snapshot import link_id
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT

B, C = ShortId(2), ShortId(3)
SHORT_IDS, HOPS = {BOB: B, CAT: C}, {BOB: BOB, CAT: BOB}
LINK = link_id(ANN, BOB)


def link_rates(
    before: dict[ShortId, tuple[int, int]], after: dict[ShortId, tuple[int, int]], span_ms: int = 500
) -> object:
    return rates(before, after, span_ms, me=ANN, numbers=SHORT_IDS, hops=HOPS)


def test_traffic_to_all_hosts_behind_a_neighbour_counts_for_its_link() -> None:
    assert link_rates({B: (100, 0), C: (0, 50)}, {B: (200, 0), C: (30, 60)}) == {LINK: (260, 20)}


def test_idle_link_is_omitted_from_the_rates() -> None:
    assert link_rates({B: (100, 7), C: (0, 0)}, {B: (100, 7), C: (0, 0)}) == {}


def test_a_counter_that_was_reset_counts_no_traffic() -> None:
    assert link_rates({B: (1_000, 1_000)}, {B: (10, 1_010)}) == {LINK: (0, 20)}


def test_first_sample_or_zero_interval_yields_no_rate() -> None:
    assert link_rates({}, {B: (10_000, 10_000)}) == {}
    assert link_rates({B: (0, 0)}, {B: (10, 10)}, span_ms=0) == {}

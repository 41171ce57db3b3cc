"""Runs the simulator on many seeds, each with its own random faults, and checks that no invariant is violated."""

import pytest

from core.coverage_marks import MARKS
from sim.explore.campaign import Campaign, explore
from sim.explore.coverage import Tally
from tests.sim.rare import RARE, UNIT

pytestmark = pytest.mark.nightly("many simulations")
SEEDS = (*range(90), 246)
"""The last seed generates a rare fault: NAT mappings that expire."""
TAKEOVER_SEEDS = range(24)
EDGE_SEEDS = range(16)
SERVICE_SEEDS = range(12)
CLUSTER_SEEDS = range(6)
POLICY_SEEDS = range(8)
EPHEMERAL_SEEDS = range(6)
REINSTALL_SEEDS = range(6)
AGEING_SEEDS = range(2)
LOCK_SEEDS = range(2)
HOME_SEEDS = range(20)
SWARM_SEEDS = (*range(12), 23, 28, 43, 82)
"""Seeds 23, 28 and 82 renumber a host, stall a disk and replace a host. In seed 43, a stranger connects."""
OPERATORS_SEEDS = range(100)
RESPONSES_MIN = 100
"""The minimum average number of responses per seed. A workload whose requests never complete proves nothing."""


@pytest.fixture(scope="module")
def campaign() -> Campaign:
    return explore(SEEDS)


@pytest.fixture(scope="module")
def takeovers() -> Campaign:
    return explore(TAKEOVER_SEEDS, profile="takeover")


@pytest.fixture(scope="module")
def edges() -> Campaign:
    return explore(EDGE_SEEDS, profile="edge")


@pytest.fixture(scope="module")
def services() -> Campaign:
    return explore(SERVICE_SEEDS, profile="services")


@pytest.fixture(scope="module")
def clusters() -> Campaign:
    return explore(CLUSTER_SEEDS, profile="cluster")


@pytest.fixture(scope="module")
def policies() -> Campaign:
    return explore(POLICY_SEEDS, profile="policy")


@pytest.fixture(scope="module")
def turnover() -> tuple[Campaign, ...]:
    seeds = {"ephemeral": EPHEMERAL_SEEDS, "reinstall": REINSTALL_SEEDS, "ageing": AGEING_SEEDS, "lock": LOCK_SEEDS}
    return tuple(explore(seeds[profile], profile=profile) for profile in seeds)


@pytest.fixture(scope="module")
def homes() -> Campaign:
    return explore(HOME_SEEDS, profile="home")


@pytest.fixture(scope="module")
def swarm() -> Campaign:
    return explore(SWARM_SEEDS, profile="swarm")


@pytest.fixture(scope="module")
def histories() -> Campaign:
    return explore(OPERATORS_SEEDS, profile="operators")


@pytest.fixture(scope="module")
def tally(campaign: Campaign) -> Tally:
    return campaign.tally


def test_default_profile_violates_no_invariant(campaign: Campaign) -> None:
    assert campaign.is_clean, str(campaign)


def test_takeover_profile_violates_no_invariant(takeovers: Campaign) -> None:
    assert takeovers.is_clean, str(takeovers)


def test_network_policy_profile_violates_no_invariant(policies: Campaign) -> None:
    assert policies.is_clean, str(policies)


def test_exposed_hosts_in_the_edge_profile_violate_no_invariant(edges: Campaign) -> None:
    assert edges.is_clean, str(edges)


def test_services_profile_violates_no_invariant(services: Campaign) -> None:
    assert services.is_clean, str(services)


def test_kubernetes_cluster_profile_violates_no_invariant(clusters: Campaign) -> None:
    assert clusters.is_clean, str(clusters)


def test_home_profile_violates_no_invariant(homes: Campaign) -> None:
    assert homes.is_clean, str(homes)


def test_profiles_that_replace_hosts_violate_no_invariant(turnover: tuple[Campaign, ...]) -> None:
    for result in turnover:
        assert result.is_clean, str(result)


def test_swarm_profile_violates_no_invariant(swarm: Campaign) -> None:
    assert swarm.is_clean, str(swarm)
    assert swarm.tally.partitioned >= len(SWARM_SEEDS) // 2


def test_histories_of_operators_violate_no_invariant(histories: Campaign) -> None:
    assert histories.is_clean, str(histories)


def test_every_kind_of_action_is_applied_by_some_seed(
    tally: Tally,
    edges: Campaign,
    services: Campaign,
    clusters: Campaign,
    policies: Campaign,
    homes: Campaign,
    swarm: Campaign,
    histories: Campaign,
    turnover: tuple[Campaign, ...],
) -> None:
    others = (edges, services, clusters, policies, homes, swarm, histories, *turnover)
    assert [kind for kind in tally.undone if all(kind in other.tally.undone for other in others)] == []


def test_every_coverage_mark_is_reached_by_a_seed_or_has_a_dedicated_test(
    tally: Tally,
    takeovers: Campaign,
    clusters: Campaign,
    homes: Campaign,
    histories: Campaign,
    turnover: tuple[Campaign, ...],
) -> None:
    others = (takeovers, clusters, homes, histories, *turnover)
    missed = [mark for mark in tally.unmarked if all(mark in other.tally.unmarked for other in others)]
    assert sorted(MARKS & {*RARE, *UNIT}) == sorted({*RARE, *UNIT}), "every targeted mark exists"
    assert [mark for mark in missed if mark not in RARE and mark not in UNIT] == [], "add a scenario to rare.py"


def test_workload_completes_enough_requests_per_seed(tally: Tally) -> None:
    responses = sum(count for name, count in tally.outcomes.items() if not name.startswith("no "))
    assert responses > RESPONSES_MIN * len(SEEDS)

"""A few seeds of every simulator profile keep all invariants. `make soak` runs many more, on fresh seeds."""

import pytest

from sim.explore.campaign import explore
from sim.run import PROFILES

SEEDS = range(100, 103)
"""These differ from the seeds in `test_seeds.py`."""
SLOW_PROFILES = ("ageing", "autoscaling", "home", "reinstall", "takeover")


@pytest.mark.parametrize(
    "profile", [pytest.param(name, marks=pytest.mark.system) if name in SLOW_PROFILES else name for name in PROFILES]
)
def test_first_seed_of_each_profile_violates_no_invariant(profile: str) -> None:
    campaign = explore(SEEDS[:1], profile=profile, jobs=0)
    assert campaign.is_clean, str(campaign)


@pytest.mark.nightly("many simulations")
@pytest.mark.parametrize("profile", PROFILES)
def test_further_seeds_of_each_profile_violate_no_invariant(profile: str) -> None:
    campaign = explore(SEEDS[1:], profile=profile, jobs=0)
    assert campaign.is_clean, str(campaign)

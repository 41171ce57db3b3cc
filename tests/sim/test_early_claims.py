"""Tests that an address claim made at cluster startup completes as soon as the hosts know the IP range's division."""

import pytest

from sim.actions import ClaimAddress, HostIndex
from sim.run import Run
from sim.scenario import HostSpec, Scenario, Step

SOON_MS = 2_000
"""Far below the 25 seconds after which the owner counts as unresponsive and a lost request is retried."""


@pytest.mark.parametrize("seed", range(10))
def test_address_claims_at_cluster_startup_complete_within_two_seconds(seed: int) -> None:
    scenario = Scenario(
        seed=str(seed),
        hosts=(HostSpec("a"), HostSpec("b", (HostIndex(0),))),
        universe="10.32.0.0/24",
        ring="consensus",
        until_ms=60_000,
        steps=(
            Step(20, ClaimAddress(HostIndex(0), "c1", "10.32.0.200")),
            Step(20, ClaimAddress(HostIndex(1), "c2", "10.32.0.20")),
        ),
    )
    run = Run(scenario)
    run.until(SOON_MS)
    assert run.simulation.expected.done["claim-address"] == 2

"""Tests the simulated claims of addresses."""

import pytest

from core.effects import Answer, Ok
from sim.actions import (
    AllocateAddresses,
    ClaimAddress,
)
from sim.expected.state import User, Violation
from tests.unit.sim.watched import A, B, SimulatedNetwork


def test_claim_of_an_address_in_use_is_refused_and_its_user_is_dropped() -> None:
    network = SimulatedNetwork()
    assert network.perform(AllocateAddresses(A, ("c1",)))
    network.wait(1_000)
    address = network.simulation.expected.users[A]["c1"].addresses[0]
    assert network.perform(ClaimAddress(B, "c2", address)) == [True]
    network.wait(1_000)
    assert network.simulation.expected.refusals == {"claim-address": 1}
    assert "c2" not in network.simulation.expected.users[B]


def test_claimed_address_is_tracked_and_a_second_allocation_violates_i2() -> None:
    network = SimulatedNetwork()
    assert network.perform(ClaimAddress(B, "c1", "10.32.0.9")) == [True]
    network.wait(2_000)
    assert network.simulation.expected.users[B]["c1"].addresses == ("10.32.0.9",)
    with pytest.raises(Violation, match=r"I2: 10.32.0.9 was allocated to c2 on host 0, but c1 on host 1 has it"):
        fake_claim_response(network, "10.32.0.9")


def fake_claim_response(network: SimulatedNetwork, address: str) -> None:
    """Fake a successful response to a claim that no agent has seen."""
    expected = network.simulation.expected
    expected.users[A]["c2"] = User("c2", False)
    request = network.simulation.new_request(network.world.hosts[A], "c2", "claim-address", address)
    expected.answered(A, "a", Answer(request, Ok("")), ring=expected.ring_of(B, "c1", address), is_unaware=False)


@pytest.mark.parametrize("address", ["10.33.0.1", "nonsense", ""])
def test_claim_of_an_invalid_or_out_of_range_address_is_skipped(address: str) -> None:
    assert SimulatedNetwork().perform(ClaimAddress(B, "c1", address)) == [False]

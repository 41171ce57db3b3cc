"""Tests that the addresses which a removed or reset host may still use are allocated last."""

import pytest

from sim.actions import AllocateAddresses, HostIndex, RemovePeers, ResetHost, Split, Start
from tests.sim.turnover import Network

H0, H1 = map(HostIndex, range(2))
SMALL, SMALL_SIZE = "10.32.0.0/27", 30
"""A range in which the second host has no block of its own."""


@pytest.mark.parametrize("universe", ["10.32.0.0/12", SMALL])
def test_reset_first_host_that_starts_alone_takes_no_address_of_its_successor(universe: str) -> None:
    network = Network("pp", universe, allow=("amnesia", "two-rings"), plenty=True)
    network.do(ResetHost(H0))
    network.do(AllocateAddresses(H1, ("web",)))
    network.do(Split((H0,)), Start(H0), AllocateAddresses(H0, ("db",)))
    assert network.address(H0, "db") == "10.32.0.1" != network.address(H1, "web")


def test_address_of_a_removed_host_is_the_last_to_be_allocated() -> None:
    network = Network("pp", SMALL, allow=("false-death",))
    network.do(AllocateAddresses(H0, ("db",)))
    network.do(Split((H0,)), then_s=65)
    network.do(RemovePeers(H1, (H0,), False))
    names = tuple(f"web{number}" for number in range(SMALL_SIZE))
    network.do(AllocateAddresses(H1, names))
    assert [network.address(H1, name) for name in names[-2:]] == ["10.32.0.15", network.address(H0, "db")]

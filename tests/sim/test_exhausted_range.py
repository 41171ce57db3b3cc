"""Tests that hosts stop changing the store while their requests wait for an exhausted IP range."""

from sim.actions import AllocateAddresses, ClaimAddress, HostIndex
from tests.sim.turnover import Network

H0, H1, H2 = map(HostIndex, range(3))


def test_hosts_waiting_for_ipv4_do_not_keep_transferring_the_last_ipv6_address() -> None:
    network = Network("ppp", "10.32.0.0/29,fd00::/125")
    network.do(ClaimAddress(H0, "ipv4-only", "10.32.0.6"))
    for number in range(5):
        network.do(AllocateAddresses(H0, (f"c{number}",)), then_s=5)
    network.do(AllocateAddresses(H1, ("one",)), AllocateAddresses(H2, ("two",)), then_s=3)
    assert not network.address(H1, "one")
    revision = network.replica(H0).facts.revision
    network.wait(2)
    assert network.replica(H0).facts.revision == revision

"""Tests that every host can claim the addresses that a Docker network reserves, and that no container gets them."""

import pytest

from core.defaults import DOCKER_IDENT_PREFIX, RESERVED_IDENT_PREFIX
from core.events import Claim
from core.facts.types import AddressRecord
from core.ipam.ring.space_requests import SILENCE_MS
from sim.actions import Delay, HostIndex, Kill, RemovePeers, Retire, StartPluginContainer
from tests.sim.sites import replica_of, status_of
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

GATEWAY = "10.32.0.9/24"


def settled() -> SimulatedNetwork:
    network = SimulatedNetwork(THREE)
    network.wait(10_000)
    return network


def request(network: SimulatedNetwork, host: HostIndex, prefix: str, cidr: str = GATEWAY) -> None:
    network.simulation.operate(network.world.hosts[host], Claim(f"{prefix}{host}", cidr))


def is_granted(network: SimulatedNetwork, host: HostIndex) -> bool:
    network.wait(3_000)
    assert not network.simulation.expected.pending[host]
    return network.simulation.expected.replies[host][-1].startswith("operate")


@pytest.mark.parametrize("first_holder", [RESERVED_IDENT_PREFIX, DOCKER_IDENT_PREFIX], ids=["now", "earlier versions"])
def test_each_host_can_reserve_an_address_but_no_container_can_claim_it(first_holder: str) -> None:
    network = settled()
    for host, prefix in ((B, first_holder), (A, RESERVED_IDENT_PREFIX), (C, RESERVED_IDENT_PREFIX)):
        request(network, host, prefix)
        assert is_granted(network, host)
    request(network, C, DOCKER_IDENT_PREFIX)
    assert not is_granted(network, C)
    assert not any(status_of(network, host).ipam.conflicts for host in (A, B, C))


@pytest.mark.parametrize("delays_ms", [(1, 20, 100), (100, 20, 1)])
def test_simultaneous_reservations_succeed_when_they_are_repeated(delays_ms: tuple[int, ...]) -> None:
    network = settled()
    for (one, other), delay_ms in zip(((A, B), (A, C), (B, C)), delays_ms, strict=True):
        network.perform(Delay(one, other, delay_ms * 1000, 0, 0), Delay(other, one, delay_ms * 1000, 0, 0))
    for cidr, hosts in ((GATEWAY, (B, C)), ("10.32.0.10/24", (A, B, C))):
        for host in hosts:
            request(network, host, RESERVED_IDENT_PREFIX, cidr)
        # A request that reaches the new owner before its grant is repeated.
        network.wait(SILENCE_MS)
        for host in [host for host in hosts if not is_granted(network, host)]:
            request(network, host, RESERVED_IDENT_PREFIX, cidr)
            assert is_granted(network, host)
    assert len(list(replica_of(network, A).facts.all(AddressRecord))) == 2


def test_address_can_be_reserved_while_its_holder_is_down() -> None:
    network = settled()
    request(network, A, RESERVED_IDENT_PREFIX)
    assert is_granted(network, A)
    network.perform(Kill(A))
    request(network, B, RESERVED_IDENT_PREFIX)
    assert is_granted(network, B)


def test_address_of_a_container_cannot_be_reserved() -> None:
    network = settled()
    network.perform(StartPluginContainer(A, "web"))
    request(network, C, "script")
    network.wait(10_000)
    (web,) = network.simulation.expected.users[A].values()
    for cidr in (*web.addresses, GATEWAY):
        request(network, B, RESERVED_IDENT_PREFIX, cidr if "/" in cidr else f"{cidr}/24")
        assert not is_granted(network, B)


def test_lease_of_a_removed_host_reserves_nothing() -> None:
    network = settled()
    request(network, C, RESERVED_IDENT_PREFIX)
    assert is_granted(network, C)
    network.perform(Retire(C, with_reset=False))
    network.wait(90_000)
    assert network.perform(RemovePeers(A, (C,), False)) == [True]
    network.wait(10_000)
    request(network, A, RESERVED_IDENT_PREFIX)
    assert is_granted(network, A)
    assert replica_of(network, A).allocator.held(f"{RESERVED_IDENT_PREFIX}{A}")

"""Tests the subnets, slots and conflicts of Docker networks that span hosts by name."""

from dataclasses import replace

import pytest

from core.defaults import NETWORK_RANGE
from core.events import Allocate
from core.health.problems import Problem
from core.ipam.slots import SLOT_SIZE, SLOTS_MAX
from core.networks.claims import candidates
from core.types import address_text, subnet_of
from sim.actions import Attach, CutPower, Expose, Heal, Kill, RemovePeers, SetNetworkRange, Split, Start
from tests.sim.named_networks import COLLIDING, PROXY, SHOP, Network
from tests.unit.sim.watched import THREE, A, B, C

pytestmark = pytest.mark.system


def test_hosts_with_a_slot_create_one_network_during_a_partition() -> None:
    network = Network()
    network.lease_slots()
    network.perform(Split((A,)))
    network.wait(20_000)
    for host in (A, B):
        network.start(host, SHOP, SLOT_SIZE)
    assert len(set(network.addresses(SHOP))) == 2 * SLOT_SIZE
    (subnet,) = network.subnets(SHOP)
    assert subnet.lo in subnet_of("10.48.0.0/12")
    network.settle()
    assert not network.kinds(A)


def test_a_host_leases_a_further_slot_when_one_is_used_up() -> None:
    network = Network()
    network.start(A, SHOP, SLOT_SIZE + 1)
    assert len(set(network.addresses(SHOP))) == SLOT_SIZE + 1


def test_a_first_slot_needs_its_owner_and_the_error_names_it() -> None:
    network = Network()
    network.perform(CutPower(C))
    network.wait(40_000)
    network.start(A, SHOP)
    assert not network.addresses(SHOP)
    assert "needs a first slot" in network.refusal(A)
    assert "(c)" in network.refusal(A)


def test_the_slot_of_a_removed_host_is_leased_again_last() -> None:
    network = Network()
    network.start(C, SHOP)
    used = network.addresses(SHOP)
    network.perform(CutPower(C))
    network.wait(70_000)
    network.perform(RemovePeers(A, (C,), force=False))
    network.wait(20_000)
    owner, block = network.world.hosts[A], "10.47.255.192/26"
    for number in range(SLOTS_MAX - 1):
        network.simulation.new_user(owner, f"c{number}", is_attached=False)
        network.simulation.command(owner, f"c{number}", "take", Allocate(f"c{number}", block))
    network.wait(5_000)
    network.start(A, PROXY)
    assert [address % 1024 for address in network.addresses(PROXY)] == [used[0] % 1024]


def test_a_removed_host_that_returns_no_longer_uses_its_slot() -> None:
    network = Network(allow=("false-death",))
    network.start(C, SHOP)
    (old,) = network.addresses(SHOP)
    network.perform(Split((C,)))
    network.wait(70_000)
    network.perform(RemovePeers(A, (C,), force=False))
    network.wait(20_000)
    network.start(A, PROXY)
    network.perform(Heal())
    network.wait(60_000)
    network.start(C, SHOP)
    (new,) = set(network.addresses(SHOP)) - {old}
    assert new // SLOT_SIZE != old // SLOT_SIZE


def test_a_host_keeps_its_slot_through_a_reboot_alone() -> None:
    network = Network()
    network.start(A, SHOP)
    before = network.addresses(SHOP)
    network.perform(CutPower(A), Kill(B), Kill(C), Start(A))
    network.wait(20_000)
    network.start(A, SHOP)
    assert network.addresses(SHOP) == before


def test_names_with_one_hash_get_different_subnets() -> None:
    network = Network()
    network.start(A, SHOP)
    network.start(B, COLLIDING)
    assert len(network.subnets(SHOP) | network.subnets(COLLIDING)) == 2
    assert not network.kinds(A)


def test_networks_that_chose_one_subnet_apart_keep_it_until_one_is_recreated() -> None:
    network = Network()
    network.lease_slots()
    network.perform(Split((A,)))
    network.wait(20_000)
    network.start(A, SHOP, 2)
    network.start(B, COLLIDING)
    network.perform(Heal())
    network.wait(60_000)
    assert network.kinds(A) == network.kinds(C) == [Problem.NETWORKS_OVERLAP]
    assert network.problems(A)[0].subject == COLLIDING
    network.start(C, SHOP)
    assert network.subnets(SHOP) == network.subnets(COLLIDING)
    network.take_down(COLLIDING)
    network.start(B, COLLIDING)
    assert network.subnets(SHOP) != network.subnets(COLLIDING)
    assert not network.kinds(A)


def test_a_network_with_two_subnets_raises_an_alarm() -> None:
    network = Network()
    network.lease_slots()
    network.perform(Split((A,)))
    network.wait(20_000)
    network.start(B, COLLIDING)
    for host in (A, B):
        network.start(host, SHOP)
    network.take_down(COLLIDING)
    network.perform(Heal())
    network.wait(60_000)
    assert network.kinds(C) == [Problem.NETWORK_SPLIT]
    network.take_down(SHOP, (B,))
    network.start(B, SHOP)
    assert not network.kinds(C)


@pytest.mark.parametrize("is_exposed", [True, False])
def test_a_network_avoids_a_subnet_that_a_user_has_chosen_except_for_an_exposed_host(is_exposed: bool) -> None:
    network, first = Network(), next(candidates(subnet_of(NETWORK_RANGE), SHOP))
    cidr = f"{address_text(first.lo + 1)}/22"
    network.perform(Expose(B, cidr) if is_exposed else Attach(B, "manual", cidr))
    network.wait(5_000)
    network.start(A, SHOP)
    assert (network.subnets(SHOP) == {first}) == is_exposed


def test_a_duplicate_address_raises_an_alarm_that_names_the_container_on_the_network() -> None:
    network = Network()
    network.start(A, SHOP)
    (address,) = network.addresses(SHOP)
    network.perform(Attach(B, "manual", f"{address_text(address)}/22"))
    network.wait(5_000)
    (problem,) = network.problems(C)
    assert problem.kind == Problem.ADDRESS_CONFLICT
    assert f"on the network {SHOP} is assigned" in problem.text
    assert "manual" not in problem.advice
    assert "more" not in problem.text


def test_an_ephemeral_host_that_starts_alone_waits_for_the_others_before_it_refuses() -> None:
    network = Network(hosts=(THREE[0], replace(THREE[1], ephemeral_ms=600_000), THREE[2]))
    network.lease_slots()
    network.perform(CutPower(B), Split((B,)))
    network.wait(1_000)
    network.perform(Start(B))
    network.wait(1_000)
    network.start(B, SHOP)
    assert not network.addresses(SHOP)
    network.perform(Heal())
    network.wait(30_000)
    assert len(network.addresses(SHOP)) == 1


@pytest.mark.parametrize(
    ("universe", "remedy"), [("10.32.0.0/25", "weave set --ipalloc-range"), ("10.0.0.0/8", "weave set --network-range")]
)
def test_an_unsuitable_range_is_refused_with_the_remedy(universe: str, remedy: str) -> None:
    network = Network(universe)
    network.start(A, SHOP)
    assert not network.addresses(SHOP)
    assert remedy in network.refusal(A)


def test_the_limit_of_slots_is_refused_with_the_remedy() -> None:
    network = Network()
    owner, block = network.world.hosts[C], "10.47.255.192/26"
    for number in range(SLOTS_MAX):
        network.simulation.new_user(owner, f"c{number}", is_attached=False)
        network.simulation.command(owner, f"c{number}", "take", Allocate(f"c{number}", block))
    network.wait(5_000)
    network.start(A, SHOP)
    assert f"all {SLOTS_MAX} slots ({block}) are in use" in network.refusal(A)
    assert "weave rmpeer" in network.refusal(A)


def test_the_limit_of_networks_is_refused_with_the_remedy() -> None:
    network = Network()
    network.perform(SetNetworkRange(A, "10.48.0.0/22"))
    network.wait(5_000)
    network.start(A, SHOP)
    network.start(A, PROXY)
    assert "no free subnet for the network proxy" in network.refusal(A)
    assert "weave set --network-range" in network.refusal(A)

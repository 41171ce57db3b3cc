"""Tests that containers on Docker networks start and restart while other hosts are unreachable."""

from dataclasses import replace

import pytest

from core.effects import Answer, EmitLog, Ok
from core.events import Leave, SetRemainingHosts
from core.ipam.allocation import spare_addresses
from core.ipam.slots import HOLDER, SLOT_SIZE
from core.types import address_of, address_text, subnet_of
from sim.actions import (
    ClaimAddress,
    CutPower,
    Expose,
    Heal,
    HostIndex,
    Kill,
    SetNetworkRange,
    Split,
    Start,
    StepClock,
)
from sim.faults.docker_plugin import StartPluginContainer, StopPluginContainer
from sim.scenario import HostSpec
from tests.sim.named_networks import PROXY, SHOP, Network
from tests.unit.sim.watched import TWO, A, B, C

pytestmark = pytest.mark.system
SERVER, HOME = HostSpec("server", plugin=True), HostSpec("home", (A,), plugin=True)
EPHEMERAL = replace(HOME, ephemeral_ms=120_000)
WEAVE = ""


def test_a_first_container_starts_while_the_owner_of_the_slots_is_down() -> None:
    network = Network(hosts=(SERVER, HOME))
    ipam = network.status(A).ipam
    assert (ipam.held, ipam.parts[0].used, [owner.active for owner in ipam.owners]) == ((), 0, [0, 0])
    network.perform(CutPower(B))
    network.start(A, SHOP)
    assert network.addresses(SHOP)


@pytest.mark.parametrize(
    ("universe", "hosts"),
    [
        ("10.32.0.0/17", (SERVER, HOME)),
        ("10.32.0.0/16", TWO),
        ("10.32.0.0/16", (SERVER, EPHEMERAL)),
        ("10.32.0.0/16", (SERVER, replace(HOME, ring="observer"))),
    ],
)
def test_no_slot_is_leased_early_where_it_may_be_wasted(universe: str, hosts: tuple) -> None:
    assert not Network(universe, hosts).slots(B)


@pytest.mark.parametrize("obstacle", ["", "migration", "hosts"])
def test_a_host_that_joins_a_migration_or_many_hosts_leases_no_slot(
    obstacle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("core.networks.addresses.EARLY_HOSTS_MAX", 1 if obstacle == "hosts" else 2)
    network = Network("10.32.0.0/16", (SERVER, replace(HOME, starts=False)))
    if obstacle == "migration":
        network.simulation.operate(network.world.hosts[A], SetRemainingHosts(("old",)))
    network.perform(Start(B))
    network.wait(5_000)
    assert len(network.slots(B)) == (not obstacle)


def test_the_early_lease_does_not_create_a_ring() -> None:
    assert Network(hosts=(SERVER, HOME), ring="consensus").status(A).ipam.state == "idle"


def test_waiting_for_a_slot_is_reported_only_while_a_container_needs_it() -> None:
    network = Network(hosts=(SERVER, replace(HOME, starts=False)))
    logs = [effect.text for *_, effects in network.history for effect in effects if isinstance(effect, EmitLog)]
    assert not any(HOLDER in text for text in logs)
    network.perform(StartPluginContainer(A, "web", network=SHOP))
    assert network.status(A).ipam.pending
    network.wait(6_000)
    assert "needs a first slot" in network.refusal(A)
    assert network.status(A).ipam.state == "ready"
    network.perform(Start(B))
    network.wait(5_000)
    assert network.slots(A)


def test_slots_do_not_change_the_addresses_of_other_containers() -> None:
    network = Network(hosts=tuple(replace(host, among=(A,)) for host in (SERVER, HOME)))
    for host in (A, B):
        assert network.slots(host)
        network.start(host, WEAVE)
    assert network.addresses(WEAVE) == [address_of("10.32.0.1"), address_of("10.40.0.0")]


@pytest.mark.parametrize("claimant", [A, B])
@pytest.mark.parametrize("containers", [0, 1])
def test_only_an_unused_slot_yields_its_address(claimant: HostIndex, containers: int) -> None:
    network = Network(hosts=(SERVER, HOME))
    network.start(A, SHOP, containers)
    (slot,) = network.slots(A)
    network.perform(ClaimAddress(claimant, "router", address_text(slot)))
    network.wait(5_000)
    assert (slot in network.addresses(WEAVE)) == (not containers)
    assert len(network.slots(A)) == 1


def test_an_unused_slot_does_not_prevent_the_reset_of_a_disconnected_ephemeral_host() -> None:
    home = replace(HOME, ephemeral_ms=600_000)
    network = Network(hosts=tuple(replace(host, among=(A,)) for host in (SERVER, home)))
    network.perform(CutPower(A))
    network.wait(70_000)
    network.clear_history()
    network.simulation.operate(network.world.hosts[B], Leave())
    network.wait(5_000)
    assert [effect.reply for *_, effects in network.history for effect in effects if isinstance(effect, Answer)] == [
        Ok("")
    ]


def test_the_owner_of_all_slots_takes_a_random_one() -> None:
    assert len({Network(hosts=(SERVER,), seed=seed).slots(A)[0] for seed in "1234"}) > 2


def test_a_further_slot_keeps_the_positions_after_the_clock_was_set_back() -> None:
    network = Network(hosts=(SERVER,))
    network.perform(StartPluginContainer(A, "db", network=SHOP, position=1), StepClock(A, -60_000))
    network.start(A, PROXY, SLOT_SIZE + 1)
    before = network.addresses(SHOP)
    network.perform(CutPower(A), Start(A))
    network.wait(2_000)
    network.restart(A, "db")
    assert network.addresses(SHOP) == before


def test_a_duplicate_address_is_blamed_on_the_newer_container() -> None:
    hosts = (replace(TWO[0], among=(A,)), replace(TWO[1], among=(B,)))
    network = Network(hosts=hosts, allow=("two-rings",))
    network.perform(Split((A,)))
    for host in (B, A):
        network.world.hosts[host].clock.skew_us = 0
        network.start(host, SHOP)
    network.perform(Heal())
    network.wait(30_000)
    assert [problem.advice for problem in network.problems(B)] == ["restart n1 on a"]


def test_a_request_without_a_ring_is_refused_before_the_timeout_of_the_plugin() -> None:
    network = Network(hosts=(replace(SERVER, starts=False), HOME), ring="consensus")
    network.perform(StartPluginContainer(B, "web", network=SHOP))
    network.wait(19_500)
    assert "has not reached any other host" in network.refusal(B)


def test_a_host_allocates_nothing_before_it_has_caught_up(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as behind:
        behind.setattr("core.dns.zone.Zone._knows_all_names", lambda _: False)
        network = Network(hosts=(SERVER,))
        network.start(A, SHOP)
        assert (network.slots(A), network.addresses(SHOP)) == ([], [])
    network.wait(8_000)
    assert network.addresses(SHOP)


@pytest.mark.parametrize("name", [SHOP, WEAVE])
def test_a_cut_off_ephemeral_host_reuses_only_the_addresses_that_it_held(name: str) -> None:
    hosts = (SERVER, EPHEMERAL, HostSpec("new", (A,), starts=False, plugin=True))
    network = Network(hosts=tuple(replace(host, among=(A,)) for host in hosts), plenty=True)
    network.start(B, name, 2)
    network.perform(StopPluginContainer(B, "n0"))
    network.wait(2_000)
    held = network.addresses(name)
    network.perform(Split((B,)))
    network.wait(240_000)
    assert [owner.nickname for owner in network.status(A).ipam.owners] == ["server"]
    for faults in ((), (CutPower(B), Start(B)), (StopPluginContainer(B, "n1", is_kept=True), Kill(B), Start(B))):
        for fault in faults:
            network.perform(fault)
            network.wait(1_000)
        network.restart(B, "n1")
        assert network.addresses(name) == held
    network.perform(Start(C))
    network.start(C, name, 2)
    network.start(B, name)
    assert len(set(network.addresses(name))) == len(network.addresses(name)) == 3
    network.perform(StopPluginContainer(B, "n1"), Heal())
    network.settle()
    network.wait(30_000)
    assert not network.world.hosts[B].replica.allocator.held(spare_addresses.HOLDER)


@pytest.mark.parametrize("network_range", ["10.144.0.0/12", "10.32.0.0/12"])
def test_a_container_restarts_in_the_old_subnet_after_a_change_of_the_range(network_range: str) -> None:
    network = Network(hosts=(SERVER,))
    network.start(A, SHOP, 2)
    before = sorted(network.addresses(SHOP))
    network.perform(Expose(A, f"{address_text(before[-1] + 1)}/22"))
    network.wait(2_000)
    network.perform(SetNetworkRange(A, network_range))
    network.wait(2_000)
    network.restart(A, "n0")
    network.start(A, SHOP)
    assert sorted(network.addresses(SHOP)) == [*before, before[-1] + 2]
    if network_range != network.simulation.scenario.universe:
        network.start(A, PROXY)
        assert network.addresses(PROXY)[0] in subnet_of(network_range)

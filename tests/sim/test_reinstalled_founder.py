"""Tests that a reinstalled first host adopts the cluster's older IPAM state only if it is provably the newcomer."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from core.config import SeedMode
from core.ipam.allocation.reinstalled_founder import WINDOW_MS
from core.kernel.plan import attachment_of
from sim.actions import (
    AllocateAddresses,
    Attach,
    ClaimAddress,
    ConnectTo,
    CrashBetweenEffects,
    CutPower,
    ExitContainer,
    Expose,
    Heal,
    HostIndex,
    Kill,
    Move,
    Reinstall,
    Split,
    Start,
    StartPluginContainer,
)
from sim.scenario import HostSpec
from tests.sim.turnover import Network

pytestmark = pytest.mark.system
H0, H1, H2 = map(HostIndex, range(3))
BOTH_NAMES = pytest.mark.parametrize("renamed", [False, True], ids=["same name", "new name"])


def reinstalled(*, renamed: bool = True, seed: SeedMode | None = None) -> Network:
    """Return a network in which h1 uses 10.32.0.2, and the reinstalled, isolated h0 uses 10.32.0.1 and 10.32.0.2."""
    network = Network("pPP", kernels=True, allow=("two-rings",), core=(H0, H1))
    network.do(Attach(H0, "former"), then_s=2)
    network.do(Start(H1), Start(H2), ClaimAddress(H1, "old", "10.32.0.2"), AllocateAddresses(H2, ("far",)), then_s=10)
    host = network.run.world.hosts[H0]
    if seed is not None:
        host.config = replace(host.config, seed=seed, may_give_way=False)
    network.do(Split((H0,)), Reinstall(H0, renamed), Attach(H0, "keeps"), then_s=1)
    network.do(Attach(H0, "yields"), then_s=1)
    assert (network.address(H0, "keeps"), network.address(H0, "yields")) == ("10.32.0.1", "10.32.0.2")
    return network


def reconnect(network: Network) -> None:
    network.do(Heal(), ConnectTo(H0, H1), then_s=90)


def assert_joined_older_ring(network: Network) -> None:
    new = network.address(H0, "yields")
    assert new != "10.32.0.2"
    assert network.shows(H0, "interfaces") == ("keeps 10.32.0.1/12 up", f"yields {new}/12 up")
    assert network.shows(H1, "held") == ("old 10.32.0.2/12",)
    assert f"yields.weave.local. {new}" in network.shows(H1, "names")
    assert network.shows(H0, "alarms") == network.shows(H1, "alarms") == ()
    assert any(line.startswith(f"yields has {new} in place of 10.32.0.2") for line in network.shows(H0, "warnings"))


@BOTH_NAMES
def test_reinstalled_host_joins_the_older_ring_and_renumbers_only_conflicts(renamed: bool) -> None:
    network = reinstalled(renamed=renamed)
    reconnect(network)
    assert_joined_older_ring(network)


def test_containers_that_were_lost_with_the_disk_get_no_interface_and_no_address() -> None:
    network = Network("pP", kernels=True, allow=("two-rings",))
    network.do(Attach(H0, "former"), then_s=2)
    network.do(StartPluginContainer(H0, "plugin"), Start(H1), AllocateAddresses(H1, ("far",)), then_s=10)
    network.do(Split((H0,)), Reinstall(H0, False), Attach(H0, "keeps"), then_s=1)
    kernel = network.run.world.hosts[H0].kernel
    with patch.object(kernel, "execute", wraps=kernel.execute) as execute:
        reconnect(network)
    changed = {attachment_of(call.args[0].object) for call in execute.call_args_list}
    assert changed == {None}
    assert network.shows(H0, "interfaces") == ("keeps 10.32.0.1/12 up",)


def test_running_container_keeps_its_address_after_a_second_reinstall() -> None:
    network = Network("pP", kernels=True, allow=("two-rings",))
    network.do(Attach(H0, "first"), then_s=2)
    network.do(Start(H1), AllocateAddresses(H1, ("far",)), then_s=10)
    for name in ("second", "third"):
        network.do(Split((H0,)), Reinstall(H0, False), Attach(H0, name), then_s=1)
        reconnect(network)
        assert network.shows(H0, "interfaces") == (f"{name} 10.32.0.1/12 up",)


def test_reinstalled_host_joins_the_older_ring_even_after_an_agent_restart() -> None:
    network = reinstalled()
    network.do(Kill(H0), Start(H0))
    reconnect(network)
    assert_joined_older_ring(network)


@pytest.mark.parametrize("spared", range(3, 30, 6))
def test_reinstalled_host_finishes_joining_the_older_ring_after_a_crash(spared: int) -> None:
    network = reinstalled()
    network.do(Heal(), CrashBetweenEffects(H0, gap=1, power=False, spared=spared), ConnectTo(H0, H1), then_s=10)
    network.do(Start(H0), ConnectTo(H0, H1), then_s=90)
    assert_joined_older_ring(network)


def test_conflicting_exposed_address_of_a_reinstalled_host_is_renumbered() -> None:
    network = reinstalled()
    network.do(ExitContainer(H0, "yields"), then_s=40)
    network.do(Expose(H0))
    assert network.address(H0, "weave:expose") == "10.32.0.2"
    reconnect(network)
    (item,) = network.run.world.hosts[H0].kernel.exposed()
    assert item.cidr == f"{network.address(H0, 'weave:expose')}/12" != "10.32.0.2/12"


def test_container_is_renumbered_although_its_namesake_was_before_a_second_reinstall() -> None:
    network = Network("pP", kernels=True, allow=("two-rings",))
    network.do(Attach(H0, "first"), then_s=2)
    network.do(Start(H1), ExitContainer(H0, "first"), then_s=40)
    network.do(ClaimAddress(H1, "old", "10.32.0.1"), then_s=10)
    for _ in range(2):
        network.do(Split((H0,)), Reinstall(H0, False), Attach(H0, "yields"), then_s=1)
        assert network.address(H0, "yields") == "10.32.0.1"
        reconnect(network)
        new = network.address(H0, "yields")
        assert new != "10.32.0.1"
        assert network.shows(H0, "interfaces") == (f"yields {new}/12 up",)
        assert network.shows(H0, "held") == (f"yields {new}/12",)
        network.do(ExitContainer(H0, "yields"), then_s=2)


def test_container_that_has_lost_a_manual_address_is_renumbered_too() -> None:
    network = reinstalled()
    network.do(Move(H0, "yields", "10.2.1.7/24"), then_s=1)
    network.do(Attach(H0, "successor", "10.2.1.7/24"), then_s=1)
    reconnect(network)
    (address,) = network.run.world.hosts[H0].kernel.addresses_of(("yields", "ethwe"))
    assert address not in ("10.32.0.2/12", "10.2.1.7/24")


def test_renumbering_waits_until_the_other_holder_of_the_address_is_back() -> None:
    network = reinstalled()
    network.do(Kill(H1), then_s=120)
    network.do(Heal(), ConnectTo(H0, H2), then_s=30)
    assert network.shows(H0, "interfaces") == ("keeps 10.32.0.1/12 up", "yields 10.32.0.2/12 up")
    assert network.shows(H0, "alarms") == ()
    network.do(Start(H1), then_s=90)
    assert_joined_older_ring(network)


def test_ring_older_than_the_window_is_kept_and_the_alarm_names_the_likely_cause() -> None:
    network = reinstalled()
    network.wait(WINDOW_MS / 1000)
    reconnect(network)
    assert network.address(H0, "yields") == "10.32.0.2"
    for host in (H0, H1):
        alarm = network.shows(host, "alarms")[0]
        assert "was launched without peers, for example after it was reinstalled" in alarm
        assert "--ipalloc-init" not in alarm


def test_ring_configured_with_ipalloc_init_is_kept_and_raises_an_alarm() -> None:
    network = reinstalled(seed=SeedMode("consensus", count=1))
    reconnect(network)
    assert "launched with different --ipalloc-init" in network.shows(H0, "alarms")[0]
    assert "very first addresses while they were apart" in network.shows(H1, "alarms")[0]


def test_ring_that_another_host_has_joined_is_kept_and_raises_an_alarm() -> None:
    network = reinstalled()
    network.do(CutPower(H2), then_s=0)
    newcomer = network.run.world.hosts[H2]
    newcomer.config = replace(newcomer.config, peer="02:00:00:00:90:00")  # type: ignore[arg-type]
    newcomer.disk = type(newcomer.disk)(newcomer.config.peer)
    network.do(Heal(), Split((H1,)), Start(H2), then_s=10)
    reconnect(network)
    assert "IP allocation is split" in network.shows(H0, "alarms")[0]


def test_two_hosts_launched_without_peers_raise_an_alarm_when_they_connect() -> None:
    network = Network("p", allow=("two-rings",), hosts=tuple(HostSpec(name) for name in ("h0", "h1")))
    network.do(AllocateAddresses(H0, ("a",)), AllocateAddresses(H1, ("b",)))
    reconnect(network)
    assert "was launched without peers" in network.shows(H0, "alarms")[0]

"""Tests that shared DNS names and services follow the state of Docker containers on other hosts."""

import pytest

from core.containers.flap_damping import HOLD_MAX_MS
from core.kernel.nat_objects import Services
from sim.actions import (
    AddName,
    Attach,
    CutPower,
    ExitContainer,
    Export,
    HostIndex,
    Kill,
    RemoveContainer,
    SetContainerState,
    SignalPluginContainer,
    Start,
    StartPluginContainer,
    Upgrade,
)
from sim.world.names import NEXT, TOGETHER, name_of
from tests.sim.turnover import Network

H0, H1 = map(HostIndex, range(2))


@pytest.fixture
def network() -> Network:
    """Two hosts. The second has the ready containers `a` and `b` of the project `shop`."""
    network = Network("pp", kernels=True)
    for name in "ab":
        network.do(SetContainerState(H1, name, "ready", "shop"), Attach(H1, name))
    return network


def ready(network: Network, name: str = TOGETHER) -> str:
    """Return the containers whose records of a name are ready at the first host's DNS server."""
    hosts = network.run.world.hosts[H0].served[name].hosts
    addresses = {f"{host.address & 0xFFFFFFFF:08x}" for host in hosts if host.is_ready}
    return "".join(user for user in "ab" if _hex(network.address(H1, user)) in addresses)


def _hex(address: str) -> str:
    return bytes(map(int, address.split("."))).hex()


def reserved_by(network: Network) -> tuple[str, ...]:
    answers = network.run.world.hosts[H0].served.get(name_of("web"))
    return () if answers is None else answers.reserved_by


@pytest.mark.parametrize("state", ["starting", "unhealthy", "paused", "stopping"])
def test_container_leaves_a_shared_name_while_it_is_not_ready(network: Network, state: str) -> None:
    network.do(AddName(H1, "a", "manual"), SetContainerState(H1, "a", state, "shop"))
    assert (ready(network), ready(network, name_of("manual"))) == ("b", "a")
    network.do(SetContainerState(H1, "a", "ready", "shop"), then_s=1)
    assert ready(network) == "ab"


def test_service_forwards_to_ready_containers_or_else_to_all(network: Network) -> None:
    def targets() -> set[str]:
        (services,) = (item for item in network.run.world.hosts[H0].kernel.observe() if isinstance(item, Services))
        return {address for address, _ in services.listeners[0].targets}

    a, b = (network.address(H1, name) for name in "ab")
    network.do(Export(H0, 1), then_s=10)
    assert targets() == {a, b}
    network.do(SetContainerState(H1, "a", "stopping", "shop"))
    assert (targets(), ready(network, name_of("s1"))) == ({b}, "b")
    (service,) = network.replica(H0).services.describe()
    assert sorted(item.problem for item in service.endpoints) == ["", "its container is stopping"]
    network.do(SetContainerState(H1, "b", "unhealthy", "shop"))
    assert targets() == {a, b}


def test_flapping_check_causes_few_updates_and_the_container_returns_when_it_is_stable(network: Network) -> None:
    writer = network.replica(H1)
    before = writer.store.seq(writer.facts.me)
    for _ in range(100):
        network.do(SetContainerState(H1, "a", "unhealthy", "shop"), then_s=0.5)
        network.do(SetContainerState(H1, "a", "ready", "shop"), then_s=0.5)
    assert writer.store.seq(writer.facts.me) - before == 5
    assert ready(network) == "b"
    network.wait(HOLD_MAX_MS / 1000)
    assert ready(network) == "ab"


def test_state_survives_an_upgrade_and_missed_events_are_made_up_for(network: Network) -> None:
    network.do(SetContainerState(H1, "a", "unhealthy", "shop"))
    network.do(Upgrade(H1, NEXT), Start(H1), then_s=0)
    for _ in range(100):
        network.wait(0.03)
        assert ready(network) == "b"
    network.do(Kill(H1), SetContainerState(H1, "a", "ready", "shop"), SetContainerState(H1, "b", "unhealthy", "shop"))
    network.do(Start(H1), then_s=10)
    assert ready(network) == "a"


def test_project_reserves_its_service_until_its_last_container_is_removed(network: Network) -> None:
    for name in "ab":
        network.do(ExitContainer(H1, name), SetContainerState(H1, name, "stopped", "shop"))
    network.do(RemoveContainer(H1, "a"))
    assert reserved_by(network) == ("shop",)
    network.do(CutPower(H1), RemoveContainer(H1, "b"), then_s=60)
    assert reserved_by(network) == ("shop",)
    network.do(Start(H1), then_s=40)
    assert reserved_by(network) == ()


def listed(network: Network) -> dict[str, str]:
    """Return the states of the containers that the first host's discovery socket lists, by name."""
    return {item.name: item.state for item in network.run.simulation.docker.listed[H0].values() if item.labels}


def test_discovery_socket_lists_labelled_containers_of_present_hosts(network: Network) -> None:
    network.do(SetContainerState(H0, "proxy"), Attach(H0, "proxy"), SetContainerState(H1, "a", "stopping", "shop"))
    assert listed(network) == {"a": "stopping", "b": "ready"}
    network.do(ExitContainer(H1, "a"))
    assert listed(network) == {"b": "ready"}
    network.do(CutPower(H1), then_s=15)
    assert listed(network) == {}


def test_discovery_socket_keeps_its_list_until_a_restarted_agent_has_heard_from_all_hosts() -> None:
    network, late = Network("ppp", kernels=True), HostIndex(2)
    for host, name in ((H0, "a"), (H1, "b"), (late, "c")):
        network.do(SetContainerState(host, name, "ready", "shop"), Attach(host, name))
    network.do(Kill(H0), Kill(late), then_s=8)
    network.do(Start(H0), then_s=0)
    for step in range(200):
        network.do(*[Start(late)] * (step == 100), then_s=0.1)
        assert sorted(listed(network)) == ["a", "b", "c"]
    network.do(ExitContainer(late, "c"))
    assert sorted(listed(network)) == ["a", "b"]


def test_container_that_survives_its_stop_signal_returns_a_minute_after_its_stop_timeout() -> None:
    def is_ready() -> bool:
        (record,) = network.run.world.hosts[H0].served[name_of("db")].hosts
        return record.is_ready

    network = Network("pp", kernels=True)
    network.do(StartPluginContainer(H1, "db"), then_s=10)
    assert is_ready()
    network.do(SignalPluginContainer(H1, "db"), then_s=55)
    assert not is_ready()
    network.do(then_s=10)
    assert is_ready()

"""Tests that the simulator's DNS invariant (I6) detects extra, missing and wrongly ordered records."""

from dataclasses import replace

import pytest

from core.dns.reachability_hold import HOLD_DOWN_MS
from core.replica import Replica
from sim.actions import AddName, Attach, Pause, RemoveName, RestartDnsServer, Split
from sim.checks.dns import SLACK_MS
from sim.expected.state import Violation
from sim.faults.docker_plugin import StartPluginContainer
from sim.world.host import Host
from tests.unit.sim.watched import TWO, A, B, SimulatedNetwork


def network_with_names() -> tuple[SimulatedNetwork, Host]:
    """Return a network of two hosts with one container each, and its first host."""
    network = SimulatedNetwork(TWO)
    network.perform(Attach(A, "c1"), Attach(B, "c2"))
    network.wait(3_000)
    return network, network.world.hosts[A]


def snapshot(network: SimulatedNetwork) -> None:
    network.run.checks._names.snapshot()


def replica(host: Host) -> Replica:
    assert isinstance(host.replica, Replica)
    return host.replica


def test_dns_name_actions_apply_only_once_and_only_to_attached_containers() -> None:
    network, host = network_with_names()
    add, remove = AddName(A, "c1", "N1", has_port=True, has_text=True), RemoveName(A, "N1")
    assert network.perform(remove, AddName(A, "c2", "N2"), add, add) == [False, False, True, False]
    network.wait(1_000)
    assert sorted(key for key in host.served if "n1" in key) == ["_http._tcp.n1.weave.local.", "n1.weave.local."]
    assert network.run.checks.unfinished() == []
    assert network.perform(remove, remove) == [True, False]
    network.wait(1_000)
    assert [key for key in host.served if "n1" in key] == []
    assert network.run.checks.unfinished() == []


def test_removed_dns_name_that_reappears_blocks_convergence() -> None:
    network, host = network_with_names()
    network.perform(AddName(A, "c1", "N1"))
    network.wait(1_000)
    stale = host.served["n1.weave.local."]
    network.perform(RemoveName(A, "N1"))
    network.wait(1_000)
    host.served[stale.key] = stale
    (problem,) = network.run.checks.unfinished()
    assert problem.endswith("resolves n1.weave.local. to 10.32.0.1, which no reachable host publishes")


def test_restarted_dns_server_serves_nothing_and_then_all_records_again() -> None:
    network, host = network_with_names()
    served = dict(host.served)
    network.perform(RestartDnsServer(A, 500))
    network.wait(100)
    assert (host.is_serving, host.served) == (False, {})
    snapshot(network)
    network.wait(1_000)
    assert host.served == served != {}


def test_serving_names_of_unreachable_hosts_after_the_hold_down_violates_i6() -> None:
    network, host = network_with_names()
    replica(host).zone.timer = lambda name: None  # type: ignore[method-assign]  # never withholds names
    network.perform(Split((A,)))
    reached_before = replica(host).zone.reached
    while replica(host).zone.reached == reached_before:
        network.wait(100)
    network.wait(HOLD_DOWN_MS)
    snapshot(network)
    with pytest.raises(Violation, match=r"I6: a resolves .* to .*, which is not reachable"):
        network.wait(20 * SLACK_MS)


def test_paused_agent_need_not_withhold_names_until_it_resumes() -> None:
    network, host = network_with_names()
    network.perform(Split((A,)))
    reached_before = replica(host).zone.reached
    while replica(host).zone.reached == reached_before:
        network.wait(100)
    network.perform(Pause(A, 60_000))
    network.wait(30_000)
    assert "c2.weave.local." in host.served
    snapshot(network)
    network.wait(32_000)
    assert "c2.weave.local." not in host.served


def test_remote_addresses_listed_before_local_ones_are_a_violation() -> None:
    network, host = network_with_names()
    snapshot(network)
    shared_name = host.served["all.weave.local."]
    assert len(shared_name.hosts) == 2
    object.__setattr__(shared_name, "hosts", tuple(reversed(shared_name.hosts)))
    with pytest.raises(Violation, match="with remote addresses before local ones"):
        snapshot(network)


@pytest.mark.parametrize(
    ("change", "problem"),
    [({"networks": ()}, "resolves db to []"), ({"is_only_on_named": False}, "resolves other to ['10.")],
)
def test_container_must_resolve_exactly_the_names_of_its_network(change: dict, problem: str) -> None:
    network = SimulatedNetwork(TWO, universe="10.32.0.0/12", kernels=True)
    network.wait(5_000)
    for host, name, joined in ((A, "web", "shop"), (B, "db", "shop"), (B, "other", "")):
        network.perform(StartPluginContainer(host, name, network=joined))
    network.wait(10_000)
    assert network.run.checks.unfinished() == []
    relays = network.simulation.docker.relays
    key = next(key for key in relays if key[0] == A)
    relays[key] = replace(relays[key], **change, cidrs=(*relays[key].cidrs, "10.32.0.200/12"))
    assert problem in " ".join(network.run.checks.unfinished())

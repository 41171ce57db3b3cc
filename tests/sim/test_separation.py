"""Tests that `weave forget` keeps groups apart until `weave connect`, and separates nobody else."""

from __future__ import annotations

from dataclasses import replace
from itertools import product
from unittest.mock import patch

import pytest

from core.events import Connect, Forget
from core.facts.types import ForgottenRecord
from core.mesh.connections import dial_planner
from core.mesh.connections.operator_splits import Separation
from core.views.problem_list import all_problems
from sim.actions import (
    BackUp,
    ConnectTo,
    CutPower,
    ForgetTarget,
    Heal,
    HostIndex,
    Kill,
    Retire,
    RollBack,
    Split,
    Start,
    Wipe,
)
from sim.checks.working_paths import are_connected
from sim.expected.state import Violation
from sim.scenario import HostSpec
from sim.world.names import address_of, peer_name
from tests.sim.sites import network_of, reconfigure, replica_of, run_release, status_of
from tests.support.releases import VERSION_0_11_0
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

D = HostIndex(3)
TWO_GROUPS = (HostSpec("a", (B,)), HostSpec("b", (A, C)), HostSpec("c"), HostSpec("d", (C,)))
"""Only the target of b joins a and b to c and d."""


def joined(hosts: tuple[HostSpec, ...] = TWO_GROUPS) -> SimulatedNetwork:
    """Return a settled network whose agents keep their targets when they restart."""
    network = network_of(hosts, kernels=False, allow=("amnesia",))
    network.run.snapshot_every_ms = 5_000
    for host in network.world.hosts:
        host.config = replace(host.config, resume=True)
    network.wait(60_000)
    return network


def separate(network: SimulatedNetwork) -> SimulatedNetwork:
    """Follow the manual. The agents stop one after the other, so the last links do not show who belongs together."""
    for action in (ForgetTarget(B, C), Kill(C), Kill(D), Start(D), Start(C)):
        network.perform(action)
        network.wait(20_000)
    assert_apart(network)
    return network


def assert_apart(network: SimulatedNetwork) -> None:
    hosts = network.world.hosts
    assert not any(are_connected(hosts[one], hosts[other]) for one, other in product((A, B), (C, D)))
    assert are_connected(hosts[A], hosts[B])
    assert are_connected(hosts[C], hosts[D])


def restart(network: SimulatedNetwork, *hosts: HostIndex) -> None:
    network.perform(*map(Kill, hosts))
    network.wait(70_000)
    for host in hosts:
        network.perform(Start(host))
        network.wait(20_000)


def test_groups_stay_apart_while_each_agent_restarts() -> None:
    network = separate(joined())
    for hosts in ((B,), (A,), (C,), (D,), (A, D, B, C)):
        restart(network, *hosts)
        assert_apart(network)
    problems = all_problems(status_of(network, A), replica_of(network, A).facts)
    assert [item.subject for item in problems if item.advice.startswith("'weave forget' has separated")] == ["c", "d"]


@pytest.mark.parametrize("host", [A, B, C, D])
def test_groups_stay_apart_after_a_restore(host: HostIndex) -> None:
    network = separate(joined())
    network.perform(BackUp(host))
    reconfigure(network, host, nickname="renamed")
    network.wait(20_000)
    assert all(network.perform(RollBack(host), Start(host)))
    network.wait(60_000)
    assert replica_of(network, host).facts.me.incarnation > 1
    assert_apart(network)


@pytest.mark.parametrize(("host", "target"), [(A, B), (B, A), (D, C)])
def test_groups_stay_apart_after_a_lost_journal(host: HostIndex, target: HostIndex) -> None:
    network = separate(joined())
    network.perform(Wipe(host))
    reconfigure(network, host, targets=(address_of(target),))
    network.wait(60_000)
    assert_apart(network)


def test_groups_that_are_joined_by_dns_names_stay_apart() -> None:
    network = joined()
    lans, names = network.world.network.lans, {"www.example": address_of(C)}
    dialled = lans.dialled
    with patch.object(lans, "dialled", lambda source, name: dialled(source, names.get(name, name))):
        network.simulation.operate(network.world.hosts[D], Connect(("www.example",), False))
        network.wait(5_000)
        network.simulation.operate(network.world.hosts[D], Forget((address_of(C),)))
        restart(separate(network), D, C)
        assert_apart(network)


@pytest.mark.parametrize(("host", "target"), [(B, C), (D, A)])
def test_connect_on_any_host_joins_the_groups_again(host: HostIndex, target: HostIndex) -> None:
    network = separate(joined())
    network.perform(ConnectTo(host, target))
    network.wait(20_000)
    assert [network.links(index) for index in (A, B, C, D)] == [3] * 4


def test_recovered_forget_does_not_overrule_an_earlier_connect() -> None:
    network = separate(joined())
    network.perform(Wipe(B), Kill(C))
    reconfigure(network, B, targets=(address_of(A),))
    network.perform(ConnectTo(B, C))
    network.wait(30_000)
    assert replica_of(network, B).facts.adopted(peer_name(B))
    assert not replica_of(network, A).facts.has(ForgottenRecord)


def test_restore_does_not_undo_a_later_connect() -> None:
    network = separate(joined())
    network.perform(BackUp(B), ConnectTo(B, C))
    network.wait(20_000)
    network.perform(RollBack(B), Start(B))
    network.wait(30_000)
    assert network.links(B) == 3
    assert not replica_of(network, A).facts.has(ForgottenRecord)


def test_recovered_target_does_not_overrule_an_earlier_forget() -> None:
    network = joined()
    network.perform(Wipe(B), Start(B), ForgetTarget(B, C))
    network.wait(30_000)
    assert status_of(network, B).mesh.targets == (address_of(A),)


def test_host_of_0_11_0_stays_apart_while_the_forgetting_host_restarts() -> None:
    network = joined(TWO_GROUPS[:3])
    run_release(network, C, VERSION_0_11_0)
    network.wait(20_000)
    network.perform(ForgetTarget(B, C))
    network.wait(5_000)
    for host in (C, B):
        restart(network, host)
        assert (network.links(A), network.links(B)) == (1, 1)
    network.perform(ConnectTo(B, C))
    network.wait(20_000)
    assert network.links(A) == 2
    assert network.are_equal()


def without_server(forgetting: tuple[HostIndex, ...], *, with_reset: bool) -> SimulatedNetwork:
    """Return a network whose first host was retired and forgotten. Only b can dial c."""
    network = joined((HostSpec("a"), HostSpec("b", (A,), behind_nat=True), HostSpec("c", (A,))))
    assert all(network.perform(Retire(A, with_reset)))
    network.wait(50_000)
    network.perform(*(ForgetTarget(host, A) for host in forgetting))
    network.wait(5_000)
    return network


@pytest.mark.parametrize("with_reset", [False, True])
@pytest.mark.parametrize("forgetting", [(B,), (C,), (B, C)])
def test_forgetting_a_retired_server_parts_nobody(forgetting: tuple[HostIndex, ...], with_reset: bool) -> None:
    network = without_server(forgetting, with_reset=with_reset)
    for fault, repair in ((Split((B,)), Heal()), (CutPower(B), Start(B))):
        network.perform(fault)
        network.wait(100_000)
        network.perform(repair)
        network.wait(35_000)
        assert network.links(B) == 1


def test_forget_exempts_only_the_pairs_that_it_concerns() -> None:
    network = joined()
    network.perform(ForgetTarget(B, C))
    a, b, c, d = network.world.hosts
    exempt = [network.simulation.may_be_separated(*pair) for pair in ((a, b), (c, d), (b, c), (a, d))]
    assert exempt == [False, False, True, True]


def test_simulator_reports_groups_that_merge() -> None:
    network = separate(joined())
    with patch.object(dial_planner, "find_separation", lambda *_: Separation()), pytest.raises(Violation, match="I36"):
        restart(network, D)


def test_simulator_reports_hosts_that_a_retired_server_parts() -> None:
    network = without_server((B,), with_reset=True)
    with patch.object(dial_planner, "find_separation", lambda *_: Separation(separated=frozenset((peer_name(C),)))):
        restart(network, B)
        with pytest.raises(Violation, match="I37"):
            network.wait(60_000)

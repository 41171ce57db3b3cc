"""Tests that hosts without a password link only at private and trusted addresses, and how they get a password."""

import pytest

from core.health.problems import Problem
from core.mesh.connections.plaintext_rule import PlaintextRule
from sim.actions import ConnectAsStranger, Kill, SetPassword, Start, StopApiServer
from sim.expected.state import Violation
from sim.scenario import HostSpec
from sim.world.names import PUBLIC_RANGE, STRANGER_ADDRESS, peer_name
from tests.sim.sites import ANN, BOB, HOUR_MS, TWO_HOMES, VPS, network_of, reconfigure, replica_of, status_of
from tests.unit.sim.watched import TWO, A, B, C, SimulatedNetwork

MINUTE_MS = 60_000


def reasons(network: SimulatedNetwork, host: int) -> list[str]:
    return [line.info for line in status_of(network, host).mesh.connections if line.code is Problem.PASSWORD_REQUIRED]


def alarms(network: SimulatedNetwork, host: int) -> list[str]:
    return [problem.text for problem in status_of(network, host).problems if problem.kind is Problem.PASSWORD_REQUIRED]


def test_homes_do_not_join_a_server_and_both_ends_say_why() -> None:
    network = network_of(TWO_HOMES, password=False, trusts_underlay=False)
    network.wait(MINUTE_MS)
    assert [network.links(host) for host in (VPS, ANN, BOB)] == [0, 0, 0]
    for host in (VPS, ANN):
        assert any("192.0.0.2 is a public address" in reason for reason in reasons(network, host))
        assert replica_of(network, host).facts.peers() == (peer_name(host),)
    assert alarms(network, VPS) == []


@pytest.mark.parametrize("old_password", ["", "none"])
def test_stranger_learns_nothing_and_disturbs_nothing_under_a_members_name(old_password: str) -> None:
    network = SimulatedNetwork(TWO)
    network.wait(10_000)
    if old_password:
        network.perform(SetPassword(A, "secret", old_password))
        network.wait(10_000)
    assert network.perform(ConnectAsStranger(A), ConnectAsStranger(A, is_impostor=True)) == [True, True]
    network.wait(1_000)
    assert network.links(A) == 1
    assert STRANGER_ADDRESS in reasons(network, A)[0]


def test_invariant_notices_an_admitted_stranger(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PlaintextRule, "accepts", lambda *_, **__: True)
    network = SimulatedNetwork(TWO)
    network.wait(10_000)
    with pytest.raises(Violation, match="I54"):
        network.perform(ConnectAsStranger(A))


def test_links_that_lose_their_trust_end_at_once_and_a_password_restores_them() -> None:
    network = network_of(TWO_HOMES, password=False)
    network.wait(MINUTE_MS)
    assert network.links(VPS) == 2
    # The checks of availability know nothing of options that a test changes.
    network.run.snapshot_every_ms = HOUR_MS
    reconfigure(network, VPS, trusted=())
    network.wait(2_000)
    assert replica_of(network, VPS).mesh.next_hops == {}
    network.wait(MINUTE_MS)
    reconfigure(network, VPS, trusted=())
    network.wait(MINUTE_MS)
    (alarm,) = alarms(network, VPS)
    assert "their addresses are public: ann, bob; to encrypt the network" in alarm

    network.perform(SetPassword(VPS, "secret", "none"))
    assert network.world.hosts[VPS].config.trusted == (PUBLIC_RANGE,)
    reconfigure(network, VPS, trusted=())
    network.wait(MINUTE_MS)
    assert network.links(VPS) == 2, "members are accepted at their last addresses"
    assert alarms(network, VPS) == []


def test_cluster_without_a_password_admits_only_its_nodes_also_while_the_api_server_is_down() -> None:
    hosts = (HostSpec("a"), HostSpec("b"), HostSpec("outsider", (A,), cluster="none", ring="observer"))
    network = SimulatedNetwork(hosts, cluster=True, trusts_underlay=False, until_ms=HOUR_MS)
    # The checks of availability expect all hosts with a working path to connect.
    network.run.snapshot_every_ms = HOUR_MS
    network.wait(MINUTE_MS)
    assert [network.links(host) for host in (A, B, C)] == [1, 1, 0]
    assert "10.0.0.3 is not the address of a node" in reasons(network, C)[0]
    network.perform(StopApiServer(), Kill(A), Kill(B))
    network.wait(2 * MINUTE_MS)
    network.perform(Start(A), Start(B))
    network.wait(2 * MINUTE_MS)
    assert [network.links(host) for host in (A, B, C)] == [1, 1, 0]

"""Tests what commands and problems report about revoked hosts, and about a host whose reset is incomplete."""

from dataclasses import replace

import pytest

from adapters.agent.http.outages import host_health
from core import events
from core.facts.membership import Membership, membership_of
from core.health.problems import Problem
from core.views.problem_list import list_notices
from core.views.snapshot import Snapshot
from sim.actions import CutPower, HostIndex, Join, RemovePeers, Revoke
from sim.scenario import HostSpec
from sim.world.names import peer_name
from tests.sim.locked_network import DAY_MS, A, B, C, D, Network
from tests.sim.sites import replica_of
from tests.unit.sim.watched import SimulatedNetwork

HELD_MS = 100_000
"""Longer than the links of a dead host are held."""


def snapshot_of(network: SimulatedNetwork, host: HostIndex) -> Snapshot:
    now = network.world.hosts[host].clock.at(network.world.now_us)
    return replica_of(network, host).snapshot(now)


def run(network: SimulatedNetwork, host: HostIndex, command: events.Command, wait_ms: int = 1_000) -> str:
    """Return the response to a command. Unlike after `Retire`, the agent keeps running after a reset."""
    replies = network.simulation.expected.replies[host]
    replies.clear()
    assert network.simulation.operate(network.world.hosts[host], command)
    network.wait(wait_ms)
    (reply,) = replies
    return reply


def test_a_revoked_host_that_keeps_dialling_is_only_a_notice() -> None:
    network = Network(purge_ms=DAY_MS)
    network.do(Revoke(A, C), wait_ms=HELD_MS)
    assert membership_of(snapshot_of(network, A).context, peer_name(C)) is Membership.REVOKED
    revoked = snapshot_of(network, A)
    assert "IPs taken over" in run(network, A, events.RemovePeers(("c",), False), wait_ms=HELD_MS)
    for snapshot in (revoked, snapshot_of(network, A)):
        assert snapshot.problems == []
        (notice,) = list_notices(snapshot.status)
        assert "the peer was revoked" in notice.result
        assert "weave forget" not in notice.advice
    assert Problem.HOST_REVOKED in [problem.kind for problem in snapshot_of(network, C).problems]


def test_a_host_that_dials_a_revoked_one_is_advised_to_forget_it() -> None:
    network = Network(purge_ms=DAY_MS)
    network.do(Revoke(A, B), wait_ms=HELD_MS)
    advice = ""
    for _ in range(10):
        network.wait(1_000)
        advice += "".join(problem.advice for problem in snapshot_of(network, C).problems)
    assert "weave forget" in advice


def test_only_the_host_that_dials_is_advised_to_forget() -> None:
    network = Network()
    network.do(Join(D, A), wait_ms=20_000)
    advice = {A: "", D: ""}
    # No failure is shown during an attempt.
    for _ in range(10):
        network.wait(1_000)
        for host in advice:
            advice[host] += "".join(problem.advice for problem in snapshot_of(network, host).problems)
    assert all("weave invite" in text for text in advice.values())
    assert "weave forget" not in advice[A]
    assert "weave forget" in advice[D]


def test_rmpeer_does_not_wait_for_a_revoked_host_and_its_advice_works() -> None:
    network = Network(purge_ms=DAY_MS)
    network.do(Revoke(A, B))
    network.do(CutPower(C), wait_ms=HELD_MS)
    refusal = run(network, A, events.RemovePeers(("c",), False))
    assert "c cannot be removed safely without b: a revoked host" in refusal
    assert "'weave rmpeer c b'" in refusal
    assert run(network, A, events.RemovePeers(("c", "b"), False)).count("IPs taken over") == 2


def test_a_forced_rmpeer_is_not_refused_because_of_a_revoked_host() -> None:
    network = Network(purge_ms=DAY_MS)
    network.do(Revoke(A, B))
    network.do(CutPower(C), wait_ms=HELD_MS)
    assert "IPs of c will be taken over" in run(network, A, events.RemovePeers(("c",), True), wait_ms=HELD_MS)


def test_rmpeer_does_not_ask_for_the_start_of_a_host_that_is_revoked_meanwhile() -> None:
    network = Network(purge_ms=DAY_MS)
    network.do(CutPower(B), CutPower(C), wait_ms=HELD_MS)
    network.do(RemovePeers(A, (C,), False), wait_ms=1_000)
    network.do(Revoke(A, B), wait_ms=40_000)
    assert "b was revoked and can no longer respond" in network.reply(A)
    assert "Start those hosts" not in network.reply(A)


def test_revoke_does_not_advise_the_removal_of_a_removed_host() -> None:
    network = Network(purge_ms=DAY_MS)
    network.do(CutPower(C), wait_ms=HELD_MS)
    network.do(RemovePeers(A, (C,), False))
    network.do(Revoke(A, C))
    assert "Revoked the key" in network.reply(A)
    assert "rmpeer" not in network.reply(A)


def test_the_last_member_can_be_reset_although_a_revoked_host_remains() -> None:
    network = Network(purge_ms=DAY_MS)
    network.do(Revoke(A, B))
    network.do(Revoke(A, C))
    run(network, A, events.Leave(), wait_ms=30_000)
    assert membership_of(snapshot_of(network, A).context, peer_name(A)) is Membership.LEFT


SERVER, HOME = HostSpec("server"), HostSpec("home", (A,))
HOSTS = {
    "owns addresses": ((SERVER, HOME), "seed"),
    "has no ring": ((SERVER, HOME), "consensus"),
    "allocates nothing": ((replace(SERVER, among=(A,)), replace(HOME, universe="none")), "seed"),
}


@pytest.mark.parametrize("kind", HOSTS)
def test_a_host_that_has_left_is_unhealthy_while_its_agent_runs(kind: str) -> None:
    def failures() -> dict[str, str]:
        snapshot = snapshot_of(network, B)
        return host_health(snapshot.status, snapshot.facts, snapshot.problems, snapshot.suspension).failures

    hosts, ring = HOSTS[kind]
    network = SimulatedNetwork(hosts, ring=ring, kernels=False, allow=("two-rings",))
    network.wait(40_000)
    assert failures() == {}
    run(network, B, events.Leave(), wait_ms=HELD_MS)
    assert "this host has left the network" in failures()["join"]
    (alarm,) = (problem for problem in snapshot_of(network, B).problems if problem.kind == Problem.RESET_INCOMPLETE)
    assert "'weave reset --force'" in alarm.advice
    assert snapshot_of(network, A).problems == []

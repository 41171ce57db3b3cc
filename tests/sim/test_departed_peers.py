"""Tests that a host that has left the network is shown as departed, and is dialled until `weave forget`."""

from core.events import DialFailed, Forget, UnderlayChanged
from core.health.diagnostic import ReportedProblem
from core.health.problems import Problem
from core.replica import Replica
from core.types import Instant
from core.views.problem_list import list_problems
from core.views.status import Status
from sim.actions import Attach, CutPower, Kill, ResetHost, Start
from sim.world.names import address_of
from tests.unit.sim.watched import TWO, A, B, SimulatedNetwork


def status_of_b(network: SimulatedNetwork) -> Status:
    replica = network.world.hosts[B].replica
    assert isinstance(replica, Replica)
    return replica.describe(Instant(replica._context.at.mono_ms, 0))


def problem_of_b(network: SimulatedNetwork) -> ReportedProblem:
    (problem,) = (entry for entry in list_problems(status_of_b(network)) if entry.what == "peers")
    return problem


def connected() -> SimulatedNetwork:
    """Return two connected hosts; b was launched with the address of a."""
    network = SimulatedNetwork(TWO, allow=("amnesia",))
    network.world.later(network.world.hosts[A], 1, UnderlayChanged((f"{address_of(A)}/24",), 0))
    network.perform(Attach(A, "one"), Attach(B, "two"))
    network.wait(20_000)
    return network


def after_reset() -> SimulatedNetwork:
    network = connected()
    assert network.perform(ResetHost(A)) == [True]
    network.wait(60_000)
    return network


def test_reset_host_is_shown_as_departed_across_restarts_until_weave_forget() -> None:
    network = after_reset()
    (target,) = status_of_b(network).mesh.targets
    for _ in range(2):
        assert [line.state for line in status_of_b(network).mesh.connections] == ["departed"]
        problem = problem_of_b(network)
        assert problem.code == Problem.PEER_DEPARTED
        assert "a has left the network" in problem.result
        assert problem.advice.startswith(f"run 'weave forget {target}'")
        network.perform(Kill(B), Start(B))
        network.wait(600_000)
    network.simulation.operate(network.world.hosts[B], Forget((target,)))
    network.wait(10_000)
    assert status_of_b(network).mesh.connections == ()


def test_a_departed_host_that_is_launched_again_without_peers_rejoins() -> None:
    network = after_reset()
    network.wait(600_000)
    network.perform(Start(A))
    network.wait(60_000)
    assert [line.state for line in status_of_b(network).mesh.connections] == ["established"]


def test_a_stopped_host_has_not_departed() -> None:
    network = connected()
    network.perform(Kill(A))
    network.wait(600_000)
    assert problem_of_b(network).code == Problem.CONNECTION_REFUSED


def test_a_host_that_lost_power_is_not_blamed_on_the_mtu() -> None:
    network = connected()
    network.perform(CutPower(A))
    network.wait(60_000)
    assert problem_of_b(network).code == Problem.CONNECT_TIMEOUT


def test_a_wrong_password_at_the_address_of_a_departed_host_is_reported() -> None:
    network = after_reset()
    failure = DialFailed(status_of_b(network).mesh.targets[0], "wrong password", Problem.WRONG_PASSWORD)
    network.world.later(network.world.hosts[B], 1, failure)
    network.wait(1)
    assert problem_of_b(network).code == Problem.WRONG_PASSWORD

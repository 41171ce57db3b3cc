"""Tests a placed Compose project through restarts, partitions, a forced move and the removal of a host."""

import pytest

from core.facts.types import NameRecord
from core.health.problems import Problem
from core.types import Instant
from core.views.projects.view import project_view
from sim.actions import (
    BackUp,
    CutPower,
    Heal,
    HostIndex,
    Kill,
    PlaceProject,
    PruneContainers,
    Reinstall,
    RemovePeers,
    Retire,
    RollBack,
    Split,
    Start,
    StepClock,
)
from sim.checks import projects
from sim.faults.docker_plugin import JOB, StartPluginContainer, StopPluginContainer
from sim.faults.projects import DATABASE, NETWORK, PROJECT, WEB
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

pytestmark = pytest.mark.system
NAME = f"@{DATABASE}.{NETWORK}."


@pytest.fixture
def network() -> SimulatedNetwork:
    """The database and its job are on `a`, and the web server is on `b`."""
    network = SimulatedNetwork(THREE, universe="10.32.0.0/12", kernels=True, allow=("two-rings",))
    network.wait(5_000)
    network.perform(*(PlaceProject(host, A, (B,)) for host in (A, B)))
    for host, service in ((A, DATABASE), (A, JOB), (B, WEB)):
        network.perform(StartPluginContainer(host, f"{service}1", network=NETWORK, project=PROJECT, service=service))
    network.wait(9_000)
    return network


def failing(network: SimulatedNetwork, host: int) -> list[str]:
    replica = network.world.hosts[host].replica
    return list(project_view(replica.describe(Instant(0, 0)), replica.facts).by_name[PROJECT].failures)


def problem_kinds(network: SimulatedNetwork, host: int) -> list[Problem]:
    replica = network.world.hosts[host].replica
    return [problem.kind for problem in project_view(replica.describe(Instant(0, 0)), replica.facts).problems]


def keeps_database(network: SimulatedNetwork, host: int) -> bool:
    answers = network.world.hosts[host].served.get(NAME)
    return answers is not None and bool(answers.unreachable)


def test_a_pruned_job_stays_completed_through_a_restart_of_its_agent(network: SimulatedNetwork) -> None:
    network.perform(StopPluginContainer(A, f"{JOB}1", is_kept=True))
    network.wait(5_000)
    assert network.perform(PruneContainers(A)) == [True]
    network.wait(5_000)
    assert list(projects.unfinished(network.simulation, [(it, it.replica) for it in network.world.hosts])) == []
    network.perform(Kill(A), Start(A))
    network.wait(15_000)
    assert [failing(network, host) for host in (A, B, C)] == [[]] * 3


def test_a_job_of_another_project_violates_no_invariant(network: SimulatedNetwork) -> None:
    network.perform(StopPluginContainer(A, f"{JOB}1", is_kept=True))
    network.wait(5_000)
    assert network.perform(PlaceProject(A, B, (B,)), PlaceProject(B, B, (B,))) == [True] * 2
    network.perform(StopPluginContainer(A, f"{DATABASE}1"))
    network.perform(StartPluginContainer(B, f"{DATABASE}2", network=NETWORK, project=PROJECT, service=DATABASE))
    assert network.perform(StartPluginContainer(B, "other", network=NETWORK, service=JOB)) == [True]
    network.wait(5_000)
    assert network.perform(StopPluginContainer(B, "other", is_kept=True)) == [True]
    network.wait(9_000)
    assert JOB in failing(network, C)
    assert list(projects.unfinished(network.simulation, [(it, it.replica) for it in network.world.hosts])) == []


def test_a_missed_host_violates_no_invariant_because_all_hosts_report_it(network: SimulatedNetwork) -> None:
    network.perform(StopPluginContainer(B, f"{WEB}1"), *(PlaceProject(host, A, (C,)) for host in (A, B)))
    network.wait(9_000)
    assert list(projects.unfinished(network.simulation, [(it, it.replica) for it in network.world.hosts])) == []
    assert failing(network, C) == [WEB]


def test_a_refused_database_is_reported_although_nothing_runs(network: SimulatedNetwork) -> None:
    network.perform(StartPluginContainer(B, "stray", network=NETWORK, project=PROJECT, service=DATABASE))
    network.wait(9_000)
    containers = ((A, f"{DATABASE}1"), (A, f"{JOB}1"), (B, f"{WEB}1"), (B, "stray"))
    assert all(network.perform(*(StopPluginContainer(host, name, is_kept=True) for host, name in containers)))
    network.wait(9_000)
    assert Problem.SERVICE_REFUSED in problem_kinds(network, C)
    assert list(projects.unfinished(network.simulation, [(it, it.replica) for it in network.world.hosts])) == []

    assert network.perform(PruneContainers(B)) == [True]
    network.wait(9_000)
    assert problem_kinds(network, C) == []


def test_names_outlast_a_partition_and_a_restart_only_where_the_project_is_placed(network: SimulatedNetwork) -> None:
    network.perform(Split((A,)))
    network.wait(60_000)
    network.perform(Kill(B), Start(B))
    network.wait(70_000)
    assert (keeps_database(network, B), keeps_database(network, C)) == (True, False)
    assert failing(network, B) == [JOB, DATABASE]


@pytest.mark.parametrize("action", [PlaceProject(B, B, (B,)), RemovePeers(B, (A,), False)])
def test_a_forced_move_or_a_removal_ends_the_names_of_a_dead_host(network: SimulatedNetwork, action: object) -> None:
    network.perform(CutPower(A))
    network.wait(70_000)
    assert keeps_database(network, B)
    assert network.perform(action) == [True]
    network.wait(30_000)
    assert not keeps_database(network, B)
    assert DATABASE in failing(network, B)


def test_a_host_that_was_restored_from_a_backup_publishes_its_placement_again(network: SimulatedNetwork) -> None:
    network.perform(BackUp(B))
    network.perform(StartPluginContainer(B, "other", network=NETWORK))
    network.wait(5_000)
    assert network.perform(RollBack(B), Split((B,)), Start(B)) == [True] * 3
    network.wait(3_000)
    network.perform(Heal())
    network.wait(30_000)
    assert network.world.hosts[B].replica.facts.me.incarnation > 1
    network.perform(CutPower(A))
    network.wait(70_000)
    assert keeps_database(network, B)


def reinstall_database_host(network: SimulatedNetwork) -> None:
    """Give the host a new peer name, and a clock that is a day behind its predecessor's."""
    assert network.perform(StepClock(A, -86_400_000), Reinstall(A, renamed=True)) == [True] * 2
    network.wait(70_000)


def test_a_reinstalled_host_replaces_its_predecessor_also_after_a_restart(network: SimulatedNetwork) -> None:
    reinstall_database_host(network)
    network.perform(StartPluginContainer(A, f"{DATABASE}2", network=NETWORK, project=PROJECT, service=DATABASE))
    network.wait(9_000)
    successor, server = network.world.hosts[A], network.world.hosts[B]
    addresses = {record.address for _, record in server.replica.facts.of(successor.config.peer, NameRecord)}
    network.perform(CutPower(A))
    network.wait(70_000)
    network.perform(Kill(B), Start(B))
    network.wait(20_000)
    assert {answer.address for answer in server.served[NAME].unreachable} == addresses


def test_what_a_predecessor_lacked_is_not_missing_on_its_successor(network: SimulatedNetwork) -> None:
    network.perform(StopPluginContainer(A, f"{DATABASE}1"))
    network.wait(5_000)
    reinstall_database_host(network)
    network.perform(StartPluginContainer(A, f"{JOB}2", network=NETWORK, project=PROJECT, service=JOB))
    network.wait(9_000)
    assert failing(network, B) == [DATABASE]
    network.perform(StartPluginContainer(A, f"{DATABASE}2", network=NETWORK, project=PROJECT, service=DATABASE))
    network.wait(9_000)
    assert (failing(network, B), problem_kinds(network, B)) == ([], [])


def test_a_predecessors_names_go_before_the_project_is_placed_on_its_successor(network: SimulatedNetwork) -> None:
    del network.simulation.docker.declared[A]
    reinstall_database_host(network)
    assert not keeps_database(network, B)


@pytest.mark.parametrize(("database", "version"), [(A, "2"), (B, "1")], ids=["new file", "moved database"])
def test_a_predecessor_does_not_disagree_with_what_all_hosts_have_applied_since(
    network: SimulatedNetwork, database: HostIndex, version: str
) -> None:
    reinstall_database_host(network)
    network.perform(*(PlaceProject(host, database, (A, B), version) for host in (A, B)))
    network.wait(9_000)
    for host in (A, B, C):
        assert Problem.PROJECT_DIFFERS not in problem_kinds(network, host)

    network.perform(PlaceProject(B, database, (A, B), "3"))
    network.wait(9_000)
    assert Problem.PROJECT_DIFFERS in problem_kinds(network, C)


def test_a_project_that_has_lost_its_last_container_to_a_reinstall_is_reported(network: SimulatedNetwork) -> None:
    network.perform(StopPluginContainer(B, f"{WEB}1", is_kept=True))
    network.wait(5_000)
    reinstall_database_host(network)
    assert problem_kinds(network, C)
    assert list(projects.unfinished(network.simulation, [(it, it.replica) for it in network.world.hosts])) == []


@pytest.mark.parametrize("with_reset", [False, True])
@pytest.mark.parametrize("lost", [DATABASE, WEB])
def test_a_placement_on_a_retired_host_violates_no_invariant(
    network: SimulatedNetwork, lost: str, with_reset: bool
) -> None:
    database, web = (C, (B,)) if lost == DATABASE else (A, (B, C))
    if lost == DATABASE:
        network.perform(*(StopPluginContainer(A, f"{service}1") for service in (DATABASE, JOB)))
    assert all(network.perform(*(PlaceProject(host, database, web) for host in (A, B)), Retire(C, with_reset)))
    network.wait(70_000)
    assert list(projects.unfinished(network.simulation, [(it, it.replica) for it in network.world.hosts[:C]])) == []


def test_an_agents_restart_is_no_outage_on_any_host(network: SimulatedNetwork) -> None:
    for action, observers in ((Kill(A), (B, C)), (Start(A), (A, B, C))):
        assert network.perform(action) == [True]
        for _ in range(100):
            network.wait(250)
            assert not any(failing(network, host) for host in observers)


@pytest.mark.parametrize(("fault", "limit_ms"), [(CutPower(A), 10_000), (Split((A,)), 10_000), (Kill(A), 62_000)])
def test_a_lost_host_is_an_outage_once_it_has_no_route(network: SimulatedNetwork, fault: object, limit_ms: int) -> None:
    assert network.perform(fault) == [True]
    network.wait(limit_ms)
    assert failing(network, B) == failing(network, C) == [JOB, DATABASE]

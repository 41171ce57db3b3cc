"""Simulates Kubernetes nodes: they form a network automatically, and one takes over the addresses of deleted nodes."""

from dataclasses import replace

import pytest

from core.config import WEAVE_NET
from core.facts.keys import read_retired_key
from core.facts.types import RetiredRecord
from core.membership.migration import unclaimed
from core.replica import Replica
from sim.actions import (
    Action,
    AllocateAddresses,
    Attach,
    CutPower,
    DeleteNode,
    HostIndex,
    KubectlApply,
    KubectlDelete,
    LabelPod,
    StartApiServer,
    StopApiServer,
)
from sim.run import Run, play
from sim.scenario import Scenario
from sim.world.api_server import CLUSTER
from sim.world.names import peer_name
from tests.sim.rare import A, B, C, D, build_scenario
from tests.support.problems import problem_lines

pytestmark = pytest.mark.system


def cluster(count: int, until_s: int, *steps: tuple[int, Action]) -> Scenario:
    return replace(build_scenario(count, until_s, *steps, ring="consensus"), cluster=True)


def removed(run: Run, host: int) -> list[str]:
    replica = run.world.hosts[host].replica
    assert isinstance(replica, Replica)
    return sorted(read_retired_key(key) for _, key, _ in replica.facts.all(RetiredRecord))


def test_deleted_node_is_taken_over_after_a_grace_period() -> None:
    run = Run(
        cluster(
            4,
            200,
            (5_000, AllocateAddresses(D, ("c1",))),
            (10_000, CutPower(D)),
            (15_000, DeleteNode(D)),
            (160_000, CutPower(A)),
        )
    )
    run.until(90_000)
    assert removed(run, B) == [], "the node's machine may still be running"
    run.until(150_000)
    assert removed(run, B) == [peer_name(D)]


def test_another_node_completes_the_takeover_if_the_first_is_deleted_too() -> None:
    run = Run(
        cluster(
            4,
            400,
            (5_000, AllocateAddresses(B, ("c1",))),
            (10_000, CutPower(D)),
            (15_000, DeleteNode(D)),
            (60_000, CutPower(A)),
            (100_000, DeleteNode(A)),
        )
    )
    run.until(95_000)
    assert removed(run, B) == []
    assert isinstance(run.world.hosts[B].replica, Replica)
    run.until(390_000)
    assert removed(run, C) == [peer_name(A), peer_name(D)]


def test_pods_are_attached_while_the_api_server_is_down() -> None:
    report = play(
        cluster(
            3,
            120,
            (10_000, Attach(A, "c1", label="app=web")),
            (20_000, StopApiServer()),
            (30_000, CutPower(B)),
            (60_000, Attach(C, "c2", label="app=api")),
            (90_000, LabelPod(C, "c2", "app=web")),
            (110_000, StartApiServer()),
        )
    )
    assert not report.violation
    assert len(report.scenario.steps) == 6, "no step was skipped"
    assert report.outcomes["attach"] == 2


@pytest.mark.parametrize("down", [A, B, C], ids=["A", "B", "C"])
def test_pods_get_addresses_while_any_one_node_is_down(down: HostIndex) -> None:
    requester = next(host for host in (A, B, C) if host != down)
    run = Run(cluster(3, 120, (6_000, CutPower(down)), (10_000, AllocateAddresses(requester, ("c1",)))))
    run.until(90_000)
    assert run.simulation.expected.users[requester]["c1"].addresses


def test_policies_of_two_clusters_and_a_standalone_host_do_not_interfere() -> None:
    """A and B belong to one cluster, C to another, and D to none. Both clusters have a policy of the same name."""
    scenario = cluster(
        4,
        60,
        (10_000, KubectlApply(A, 1, 0)),
        (12_000, KubectlApply(C, 1, 1)),
        (14_000, KubectlApply(C, 2, 2)),
        (20_000, KubectlDelete(A, 1)),
        (22_000, KubectlApply(A, 3, 3)),
        # When its agent restarts, it receives all policies again.
        (30_000, CutPower(B)),
    )
    hosts = (*scenario.hosts[:2], *(replace(host, ring="observer") for host in scenario.hosts[2:]))
    hosts = (*hosts[:2], replace(hosts[2], cluster="second"), replace(hosts[3], cluster="none"))
    report = play(replace(scenario, hosts=hosts))
    assert not report.violation
    assert report.actions["kubectl-apply"] == 4


def test_migrated_cluster_that_has_lost_all_state_reclaims_its_range_once_every_node_is_present() -> None:
    run = Run(cluster(3, 200, (7_000, CutPower(C)), (60_000, DeleteNode(C)), (61_000, AllocateAddresses(B, ("c1",)))))
    run.simulation.api_server.divisions[CLUSTER] = (WEAVE_NET,)
    run.until(55_000)
    replica = run.world.hosts[B].replica
    assert unclaimed(replica.allocator.ring)
    assert "waits for node-2" in " ".join(problem_lines(replica.cluster_nodes))
    run.until(190_000)
    assert not unclaimed(replica.allocator.ring)
    assert problem_lines(replica.cluster_nodes) == ()

"""Tests `weave rmpeer` in large networks, where the takeover waits until every host has responded once."""

from dataclasses import replace

from core.facts.types import FenceRecord, TakeoverRecord, put
from core.protocol.messages import SpaceAsk
from tests.laws.ipam_cluster import Cluster
from tests.unit.core.ipam.removal.rmpeer import remove, request_removal, three_hosts


def waiting_cluster() -> Cluster:
    """Return a large network of seven hosts, in which h2 is removing h7 and waiting for h6 to respond."""
    cluster = Cluster(7)
    for host in cluster:
        host.config = replace(host.config, full_mesh_max=4)
        host.boot()
    cluster.settle()
    # Otherwise, the host would generate the same random numbers after a restart.
    cluster.hosts[1].context.entropy.seed(1)
    run_with_hosts(cluster, down=(6, 7))
    assert rmpeer(cluster, 2, "h7").startswith(
        "IPs of h7 will be taken over when h6 has answered, and the removal continues"
    )
    return cluster


def run_with_hosts(cluster: Cluster, *, down: tuple[int, ...]) -> list[int]:
    """Run for a while with only these hosts down, and return the hosts that have been removed."""
    for number, host in enumerate(cluster, 1):
        host.is_up = number not in down
    for host in cluster:
        if host.is_up:
            host.do(host.allocator.facts_changed)
    cluster.settle()
    return sorted(int(peer[:2]) for peer in cluster.hosts[0].context.removed_peers())


def rmpeer(cluster: Cluster, at: int, *names: str, force: bool = False) -> str:
    return remove(cluster.hosts[at - 1], *names, force=force) or ""


def targets(cluster: Cluster) -> list[int]:
    records = cluster.hosts[0].context.facts.all(TakeoverRecord)
    return [int(peer[:2]) for _, _, record in records for peer in record.targets]


def test_removing_the_unresponsive_host_unblocks_a_waiting_takeover() -> None:
    cluster = waiting_cluster()
    assert rmpeer(cluster, 2, "h6") == "8 IPs taken over from h6"
    assert run_with_hosts(cluster, down=(6, 7)) == [6, 7]
    assert not cluster.hosts[0].context.facts.has(FenceRecord)


def test_later_host_failure_does_not_block_an_earlier_takeover() -> None:
    cluster = waiting_cluster()
    run_with_hosts(cluster, down=(4, 5, 6, 7))
    rmpeer(cluster, 2, "h5")
    assert run_with_hosts(cluster, down=(4, 5, 7)) == [7], "h4 and h5 have responded for h7, under another ballot"
    assert run_with_hosts(cluster, down=(3, 5, 7)) == [5, 7]


def test_unresponsive_target_blocks_other_takeovers_until_it_is_removable() -> None:
    cluster = waiting_cluster()
    run_with_hosts(cluster, down=(5, 6, 7))
    rmpeer(cluster, 2, "h6")
    assert run_with_hosts(cluster, down=(5, 6, 7)) == [], "h5 may have received addresses of h7 through h6"


def test_the_fence_of_an_older_version_counts_for_its_own_ballot_only() -> None:
    cluster = waiting_cluster()
    older = cluster.hosts[3]
    ((key, fence),) = older.context.facts.of(older.name, FenceRecord)
    older.do(lambda: older.context.write(put(key, replace(fence, attempt=0))))
    cluster.settle()
    run_with_hosts(cluster, down=(4, 5, 6, 7))
    rmpeer(cluster, 2, "h5")
    assert run_with_hosts(cluster, down=(4, 5, 7)) == []
    assert run_with_hosts(cluster, down=(5, 7)) == [5, 7]


def test_returning_target_is_dropped_and_needs_new_fences_if_it_fails_again() -> None:
    cluster = waiting_cluster()
    run_with_hosts(cluster, down=(5, 6, 7))
    rmpeer(cluster, 2, "h5")
    run_with_hosts(cluster, down=(4, 5, 6))
    assert targets(cluster) == [5]
    run_with_hosts(cluster, down=(4, 5, 6, 7))
    rmpeer(cluster, 2, "h7")
    assert run_with_hosts(cluster, down=(4, 5, 7)) == [5]


def test_takeover_resumes_after_a_restart_and_collects_all_fences_again() -> None:
    cluster = waiting_cluster()
    run_with_hosts(cluster, down=(5, 6, 7))
    cluster.hosts[1].crash()
    assert run_with_hosts(cluster, down=(5, 7)) == []
    assert run_with_hosts(cluster, down=(7,)) == [7]


def test_rmpeer_on_another_host_refers_to_the_remover_unless_it_removes_it() -> None:
    cluster = waiting_cluster()
    assert "run 'weave rmpeer h6' on h2" in rmpeer(cluster, 1, "h6")
    run_with_hosts(cluster, down=(2, 6, 7))
    rmpeer(cluster, 3, "h2", "h7")
    assert run_with_hosts(cluster, down=(2, 7)) == [2, 7]


def test_force_applies_only_to_peers_that_it_names() -> None:
    cluster = waiting_cluster()
    run_with_hosts(cluster, down=(5, 6, 7))
    assert rmpeer(cluster, 2, "h5", force=True).endswith("'weave rmpeer --force h5 h7'")
    assert "or in 9 minutes regardless" in rmpeer(cluster, 2, "h7", force=True)
    cluster.settle(600_000)
    assert run_with_hosts(cluster, down=(5, 6, 7)) == [7]


def test_cancelled_rmpeer_withdraws_only_its_own_targets() -> None:
    cluster = waiting_cluster()
    run_with_hosts(cluster, down=(5, 6, 7))
    cluster.hosts[1].cancel(request_removal(cluster.hosts[1], "h5"))
    cluster.settle()
    assert targets(cluster) == [7]


def test_rmpeer_without_a_reachable_majority_fails_and_leaves_no_takeover() -> None:
    cluster = waiting_cluster()
    run_with_hosts(cluster, down=(7,))
    run_with_hosts(cluster, down=(3, 4, 5, 6, 7))
    assert rmpeer(cluster, 1, "h6").startswith("! h6 cannot be removed safely")
    assert targets(cluster) == []


def test_fence_outlasts_a_day_and_a_restart_of_the_voter() -> None:
    cluster = waiting_cluster()
    voter, target = cluster.hosts[3], cluster.hosts[6]
    cluster.wall_ms += 86_400_000
    voter.crash()
    assert target.name in voter.context.facts.fences


def test_takeover_outranks_a_grant_that_arrives_after_the_fences_have_ended() -> None:
    cluster, remover, receiver, dead = three_hosts()
    ((lo, hi),) = dead.owned_blocks()
    cluster.partition(dead)
    dead.do(lambda: dead.allocator.received(receiver.name, SpaceAsk(lo, hi - 1, False)))
    assert dead.owned_blocks() != [(lo, hi)]
    remove(remover, "h3")
    cluster.heal()
    cluster.settle()
    assert (lo, hi) in remover.owned_blocks()

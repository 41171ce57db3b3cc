"""Tests `weave rmpeer` in large networks, where the takeover waits until every host has responded once."""

from __future__ import annotations

from dataclasses import replace

from core.facts.removed_peers import removed_peers
from core.facts.types import FenceRecord, TakeoverRecord, put
from tests.laws.ipam_cluster import Cluster
from tests.unit.core.ipam.test_takeover import ask_to_remove, remove


def waiting() -> Cluster:
    """Return seven hosts that count as many. h2 removes h7, and waits for h6."""
    cluster = Cluster(7)
    for host in cluster:
        host.config = replace(host.config, full_mesh_max=4)
        host.boot()
    cluster.settle()
    # Otherwise it would draw the same numbers after a restart.
    cluster.hosts[1].context.entropy.seed(1)
    switch(cluster, down=(6, 7))
    assert rmpeer(cluster, 2, "h7").startswith(
        "IPs of h7 will be taken over when h6 has answered, and the removal continues"
    )
    return cluster


def switch(cluster: Cluster, *, down: tuple[int, ...]) -> list[int]:
    """Let just these hosts be down for a while; return those that are removed then."""
    for number, host in enumerate(cluster, 1):
        host.is_up = number not in down
    for host in cluster:
        if host.is_up:
            host.do(host.allocator.facts_changed)
    cluster.settle()
    return sorted(int(peer[:2]) for peer in removed_peers(cluster.hosts[0].context))


def rmpeer(cluster: Cluster, at: int, *names: str, force: bool = False) -> str:
    return remove(cluster.hosts[at - 1], *names, force=force) or ""


def targets(cluster: Cluster) -> list[int]:
    records = cluster.hosts[0].context.facts.all(TakeoverRecord)
    return [int(peer[:2]) for _, _, record in records for peer in record.targets]


def test_a_host_that_is_waited_for_can_be_named_as_dead_later() -> None:
    cluster = waiting()
    assert rmpeer(cluster, 2, "h6") == "8 IPs taken over from h6"
    assert switch(cluster, down=(6, 7)) == [6, 7]
    assert not cluster.hosts[0].context.facts.has(FenceRecord)


def test_a_later_death_does_not_hold_up_an_earlier_removal() -> None:
    cluster = waiting()
    switch(cluster, down=(4, 5, 6, 7))
    rmpeer(cluster, 2, "h5")
    assert switch(cluster, down=(4, 5, 7)) == [7], "h4 and h5 have answered for h7, under another ballot"
    assert switch(cluster, down=(3, 5, 7)) == [5, 7]


def test_a_target_that_has_not_answered_holds_up_the_others_until_it_can_be_removed_itself() -> None:
    cluster = waiting()
    switch(cluster, down=(5, 6, 7))
    rmpeer(cluster, 2, "h6")
    assert switch(cluster, down=(5, 6, 7)) == [], "h5 may have addresses of h7 by way of h6"


def test_the_fence_of_an_older_version_counts_for_its_own_ballot_only() -> None:
    cluster = waiting()
    older = cluster.hosts[3]
    ((key, fence),) = older.context.facts.of(older.name, FenceRecord)
    older.do(lambda: older.context.write(put(key, replace(fence, attempt=0))))
    cluster.settle()
    switch(cluster, down=(4, 5, 6, 7))
    rmpeer(cluster, 2, "h5")
    assert switch(cluster, down=(4, 5, 7)) == []
    assert switch(cluster, down=(5, 7)) == [5, 7]


def test_a_target_that_comes_back_leaves_and_old_answers_do_not_count_when_it_dies_again() -> None:
    cluster = waiting()
    switch(cluster, down=(5, 6, 7))
    rmpeer(cluster, 2, "h5")
    switch(cluster, down=(4, 5, 6))
    assert targets(cluster) == [5]
    switch(cluster, down=(4, 5, 6, 7))
    rmpeer(cluster, 2, "h7")
    assert switch(cluster, down=(4, 5, 7)) == [5]


def test_a_remover_that_restarts_goes_on_and_asks_all_again() -> None:
    cluster = waiting()
    switch(cluster, down=(5, 6, 7))
    cluster.hosts[1].crash()
    assert switch(cluster, down=(5, 7)) == []
    assert switch(cluster, down=(7,)) == [7]


def test_other_hosts_refer_to_the_remover_unless_they_remove_it() -> None:
    cluster = waiting()
    assert "run 'weave rmpeer h6' on h2" in rmpeer(cluster, 1, "h6")
    switch(cluster, down=(2, 6, 7))
    rmpeer(cluster, 3, "h2", "h7")
    assert switch(cluster, down=(2, 7)) == [2, 7]


def test_force_applies_only_to_peers_that_it_names() -> None:
    cluster = waiting()
    switch(cluster, down=(5, 6, 7))
    assert rmpeer(cluster, 2, "h5", force=True).endswith("'weave rmpeer --force h5 h7'")
    assert "or in 9 minutes regardless" in rmpeer(cluster, 2, "h7", force=True)
    cluster.settle(600_000)
    assert switch(cluster, down=(5, 6, 7)) == [7]


def test_a_client_that_goes_away_calls_off_what_it_has_named() -> None:
    cluster = waiting()
    switch(cluster, down=(5, 6, 7))
    cluster.hosts[1].cancel(ask_to_remove(cluster.hosts[1], "h5"))
    cluster.settle()
    assert targets(cluster) == [7]


def test_a_host_that_reaches_no_majority_leaves_nothing_waiting() -> None:
    cluster = waiting()
    switch(cluster, down=(7,))
    switch(cluster, down=(3, 4, 5, 6, 7))
    assert rmpeer(cluster, 1, "h6").startswith("! h6 cannot be removed safely")
    assert targets(cluster) == []

"""Tests that a large network can remove dead hosts even if its other hosts are never all online at the same time.

Here any network of more than two hosts counts as large. `SEEDS=0:200 pytest …` runs more seeds.
"""

import os
import random
from dataclasses import replace
from unittest.mock import patch

import pytest

from core.config import Config, Recovered
from core.effects import Effect
from core.events import Event
from core.facts.keys import read_retired_key
from core.facts.types import FenceRecord, RetiredRecord, TakeoverRecord
from core.ipam.removal import takeover, takeover_votes
from core.replica import Replica
from core.types import Instant
from sim.actions import Action, AllocateAddresses, CutPower, DeleteNode, Heal, HostIndex, RemovePeers, Split, Start
from sim.run import Run, play, run_seed
from sim.scenario import Scenario
from sim.world.names import peer_name
from tests.sim.rare import A, B, C, D, build_scenario

pytestmark = pytest.mark.system
E, F = HostIndex(4), HostIndex(5)
SEEDS = range(*map(int, os.environ.get("SEEDS", "0:1").split(":")))


class OldReplica(Replica):
    """Votes like version 0.4.0, which has no notion of attempts and rewrites its fences for each ballot."""

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        with patch.object(takeover_votes, "attempts_of", lambda _: {}):
            return super().apply(event, at)


def large_network_replica(config: Config, recovered: Recovered, entropy: random.Random) -> Replica:
    return Replica(replace(config, full_mesh_max=2), recovered, entropy)


def mixed_version_replica(config: Config, recovered: Recovered, entropy: random.Random) -> Replica:
    return (OldReplica if config.peer in (peer_name(B), peer_name(E)) else large_network_replica)(
        config, recovered, entropy
    )


def six_hosts(until_s: int, *steps: tuple[int, Action]) -> Scenario:
    return replace(build_scenario(6, until_s, *steps), kernels=False)


def replica_of_a(run: Run) -> Replica:
    replica = run.world.hosts[A].replica
    assert isinstance(replica, Replica)
    return replica


def removed(run: Run, at_ms: int) -> list[str]:
    run.until(at_ms)
    return sorted(read_retired_key(key) for _, key, _ in replica_of_a(run).facts.all(RetiredRecord))


LATE_HEAL = six_hosts(
    900,
    # E runs out of addresses and gets a grant from F, which no other host learns of.
    (5_000, Split((E, F))),
    (70_000, AllocateAddresses(E, tuple(f"c{number}" for number in range(40)))),
    (90_000, CutPower(F)),
    (100_000, RemovePeers(A, (F,), False)),
    (150_000, AllocateAddresses(A, tuple(f"a{number}" for number in range(90)))),
    (200_000, CutPower(B)),
    (800_000, Heal()),
)


@pytest.mark.parametrize("is_mixed", [False, True])
def test_takeover_waits_for_a_partitioned_host_that_has_a_grant_from_the_dead_host(*, is_mixed: bool) -> None:
    run = Run(LATE_HEAL, mixed_version_replica if is_mixed else large_network_replica)
    assert removed(run, 800_000) == []
    assert removed(run, 900_000) == [peer_name(F)], "B is down, but has already voted"
    assert not run.play().violation
    assert not replica_of_a(run).facts.has(FenceRecord)


def test_takeover_by_simple_majority_would_reassign_addresses_in_use() -> None:
    def by_majority(context: object, record: TakeoverRecord, voters: list[str], held: list[str]) -> tuple[str, ...]:
        return takeover_votes.removable(context, record, voters[:3], held)

    with patch.object(takeover, "removable", by_majority):
        assert play(LATE_HEAL, large_network_replica).violation.startswith(("I2: ", "I3: "))


def cluster_with_deleted_node(*steps: tuple[int, Action]) -> Run:
    """Return a cluster in which the node of F is deleted while E is down."""
    first = (
        (5_000, AllocateAddresses(F, ("c1",))),
        (20_000, CutPower(F)),
        (20_000, CutPower(E)),
        (25_000, DeleteNode(F)),
    )
    return Run(replace(six_hosts(600, *first, *steps), ring="consensus", cluster=True), large_network_replica)


def test_a_deleted_node_is_removed_although_some_node_is_always_down() -> None:
    run = cluster_with_deleted_node((200_000, CutPower(D)), (300_000, Start(E)))
    assert removed(run, 299_000) == []
    alarms = replica_of_a(run).describe(run.world.hosts[A].clock.at(run.world.now_us)).alarms
    assert any("until h4 responds" in alarm for alarm in alarms), "h3 has already voted"
    assert removed(run, 400_000) == [peer_name(F)], "although E held its old link to F for a minute"
    assert not run.play().violation


def test_deleting_a_node_that_blocks_a_takeover_removes_both_nodes() -> None:
    run = cluster_with_deleted_node((200_000, DeleteNode(E)))
    assert removed(run, 300_000) == [peer_name(E), peer_name(F)]


def test_node_restarts_its_pending_takeover_after_a_reboot() -> None:
    run = cluster_with_deleted_node(
        (200_000, CutPower(A)), (205_000, Start(A)), (400_000, CutPower(C)), (450_000, Start(E))
    )
    assert removed(run, 550_000) == [peer_name(F)]


def test_node_that_registers_again_behind_a_partition_is_not_removed() -> None:
    run = cluster_with_deleted_node((200_000, Split((F,))), (201_000, Start(F)), (300_000, Start(E)))
    assert removed(run, 400_000) == []
    assert not replica_of_a(run).facts.has(TakeoverRecord)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("profile", ["takeover", "cluster"])
def test_random_faults_during_takeovers_violate_no_invariant(profile: str, seed: int) -> None:
    assert not run_seed(seed, mixed_version_replica if seed % 2 else large_network_replica, profile=profile).violation

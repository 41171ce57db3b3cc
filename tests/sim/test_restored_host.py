"""Tests that a server that dials no peer can be restored from a backup without undoing later changes."""

import json

import pytest

from core.events import PolicySet
from core.facts.types import ServiceRecord
from sim.actions import (
    ApplyPolicy,
    BackUp,
    CutPower,
    Export,
    Heal,
    Kill,
    RemovePeers,
    RemovePolicy,
    RemoveService,
    RollBack,
    Split,
    Start,
)
from sim.scenario import HostSpec
from tests.sim.named_networks import SHOP, Network
from tests.unit.sim.watched import A, B, C

pytestmark = pytest.mark.system
HOSTS = (HostSpec("server", plugin=True), *(HostSpec(name, (A,), behind_nat=True) for name in ("home", "stale")))
NAMESPACE = json.dumps({"kind": "Namespace", "metadata": {"name": "shop", "labels": {"tier": "front"}}})


def definitions(network: Network, host: int) -> tuple[dict, tuple[ServiceRecord, ...]]:
    replica = network.world.hosts[host].replica
    return dict(replica.policy.registry.known), replica.services._registry.all()


@pytest.mark.parametrize("containers", [0, 12], ids=["adopts-a-copy", "overtakes-the-copies"])
@pytest.mark.parametrize("order", [(B, C), (C, B)], ids=["current-peer-first", "stale-peer-first"])
def test_changes_and_removals_after_the_backup_survive(containers: int, order: tuple) -> None:
    network = Network(hosts=HOSTS)

    def perform(*actions: object) -> None:
        for action in actions:
            assert network.perform(action) == [True], action
            network.wait(3_000)

    perform(ApplyPolicy(A, 1, 0), ApplyPolicy(A, 2, 0), Export(A, 1), BackUp(A))
    network.start(A, SHOP, 3)
    perform(Kill(C))
    network.simulation.operate(network.world.hosts[A], PolicySet((NAMESPACE,), "operator"))
    perform(RemovePolicy(A, 1), ApplyPolicy(A, 2, 1), ApplyPolicy(A, 3, 0), RemoveService(A, 1), Export(A, 2))
    before = definitions(network, B)
    assert tuple(map(len, before)) == (3, 1)
    # The simulator starts a restored host only while all others are up.
    assert all(network.perform(RollBack(A), Start(C), Start(A), Kill(B), Kill(C)))
    network.start(A, SHOP, containers)
    assert definitions(network, A) != before
    perform(Start(order[0]))
    network.wait(15_000)
    server = network.world.hosts[A].replica
    assert bool(server.facts.adopted(server.config.peer)) == (not containers)
    perform(Start(order[1]))
    assert [definitions(network, host) for host in (A, B, C)] == [before] * 3
    perform(Kill(B), Start(B), RemovePolicy(A, 3))
    network.settle()
    assert [len(definitions(network, host)[0]) for host in (A, B, C)] == [2] * 3


def test_a_removal_that_a_restore_has_undone_can_be_repeated_on_the_restored_host() -> None:
    network = Network(hosts=HOSTS, allow=("amnesia",), resume=True)
    dead = network.world.hosts[C].config.peer

    def is_owner() -> list[bool]:
        rings = (network.world.hosts[host].replica.allocator.ring for host in (A, B))
        return [any(run.owner == dead for run in ring.view().runs) for ring in rings]

    def perform(*actions: object) -> None:
        assert all(network.perform(*actions))
        network.wait(60_000)

    perform(BackUp(A), CutPower(C))
    perform(RemovePeers(A, (C,), force=False))
    assert is_owner() == [False, False]
    perform(RollBack(A), Split((A,)), Start(A))
    network.start(A, SHOP, 12)
    perform(Heal())
    assert is_owner() == [True, True], "the manual's warning is outdated"
    perform(RemovePeers(A, (C,), force=False))
    assert is_owner() == [False, False]
    assert network.are_equal()

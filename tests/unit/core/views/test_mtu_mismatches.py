"""Tests the warning about containers whose MTU differs from the network's."""

from dataclasses import replace

from core.health.diagnostic import ReportedProblem
from core.kernel.objects import Bridge, ContainerVeth, KernelObject, LibnetworkVeth
from core.kernel.pair_mtus import mismatches
from core.replica import Replica
from core.views.mtu_mismatches import mtu_problems
from tests.unit.sim.watched import ONE, A, SimulatedNetwork

BRIDGE = Bridge("weave", "02:00:00:00:00:01", 1376)
POD = ContainerVeth("pod", "eth0", "vethwepl1", "/run/netns/pod", "02:00:00:00:00:02", 1376)
DOCKER = LibnetworkVeth("web", "ethwe", "vethwepl2", "vethwepg2", "02:00:00:00:00:03", 1376, ())


def problems(*observed: KernelObject, **workloads: str) -> list[ReportedProblem]:
    network = SimulatedNetwork(ONE)
    host = network.world.hosts[A]
    assert isinstance(host.replica, Replica)
    snapshot = host.replica.snapshot(host.clock.at(network.world.now_us))
    status = replace(snapshot.status, mtu_mismatches=mismatches(observed), workloads=workloads)
    return list(mtu_problems(status, snapshot.facts))


def test_nothing_is_reported_if_all_agree_or_the_bridge_is_missing() -> None:
    assert problems(BRIDGE, POD, DOCKER, replace(POD, mtu=1300, own_mtu=1376)) == []
    assert problems(replace(POD, mtu=1300)) == []


def test_containers_are_named_once_for_each_mtu_whoever_has_set_it() -> None:
    smaller = (replace(POD, mtu=1300), replace(DOCKER, own_mtu=1300), replace(DOCKER, ifname="other", own_mtu=1300))
    first, second = problems(BRIDGE, replace(POD, container="vm", own_mtu=1500), *smaller, pod="shop/db")
    assert first.result.startswith("the MTU is 1300 in shop/db, web, but 1376 on the network")
    assert second.result.startswith("the MTU is 1500 in vm, but 1376 on the network")
    assert ("sent to" in first.result, "sent from" in second.result) == (True, True)


def test_networks_mtu_is_offered_only_if_any_network_can_have_it() -> None:
    found = problems(BRIDGE, *(replace(POD, own_mtu=mtu) for mtu in (1279, 1280, 1377)))
    assert ["weave set" in problem.advice for problem in found] == [False, True, False]
    assert "'weave set --mtu 1280'" in found[1].advice


def test_long_list_of_containers_is_cut_short() -> None:
    (problem,) = problems(BRIDGE, *(replace(POD, container=f"pod-{number:02}", mtu=1300) for number in range(12)))
    assert "pod-09 and 2 more," in problem.result

"""Contract tests for container ends that belong to their runtime, against the fake kernel and the real one."""

from collections.abc import Iterator
from dataclasses import replace

import pytest

from core.kernel.objects import (
    ContainerVeth,
)
from tests.kernel.datapath_world import MTU, Host
from tests.kernel.pods import IPV4, IPV6, MAC, NUMBER, OTHER_MAC, FakePod, Inside, Pod, RealPod, crashes_in
from tests.support.privileges import why_unprivileged


@pytest.fixture(params=["fake", "real"])
def pod(request: pytest.FixtureRequest) -> Iterator[Pod]:
    if request.param == "fake":
        yield FakePod()
        return
    if reason := why_unprivileged():
        pytest.skip(reason)
    host = Host(NUMBER)
    yield RealPod(host)
    host.remove()


def take_over(pod: Pod) -> Inside:
    """Change everything that a runtime can; return the result."""
    for item in (pod.ipv4, pod.up):
        pod.delete(item)
    pod.set_link("eth0-nic", OTHER_MAC, 1300)
    return Inside("eth0-nic", OTHER_MAC, 1300, is_up=False, addresses=(IPV6,), gateways=())


def test_runtimes_changes_are_not_observed_and_survive_a_repair_of_the_host_end(pod: Pod) -> None:
    pod.reconcile()
    assert pod.inside() == Inside()
    before, changed = pod.observe(), take_over(pod)
    assert pod.observe() == before
    pod.damage_host_end()
    assert pod.plan()
    pod.reconcile()
    assert pod.inside() == changed
    assert [item.is_runtime_owned for item in pod.observe() if isinstance(item, ContainerVeth)] == [True]


def test_interrupted_setup_is_completed(pod: Pod) -> None:
    for _ in pod.plan():
        pod.execute(pod.plan()[0])
    assert (pod.plan(), pod.inside()) == ((), Inside())


@pytest.mark.parametrize("pod", ["real"], indirect=True)
def test_setup_is_completed_after_a_crash_within_an_operation(pod: RealPod) -> None:
    pod.reconcile()
    pod.delete(pod.pair)
    for _ in crashes_in(pod.reconcile):
        pod.reconcile()
        assert pod.inside() == Inside()
        assert [item.is_runtime_owned for item in pod.observe() if isinstance(item, ContainerVeth)] == [True]
        pod.delete(pod.pair)


@pytest.mark.parametrize("pod", ["real"], indirect=True)
def test_interrupted_withdrawal_is_not_taken_for_the_runtimes(pod: RealPod) -> None:
    pod.reconcile()
    for _ in crashes_in(lambda: pod.reconcile(without=(pod.ipv6,))):
        pod.reconcile(without=(pod.ipv6,))
        assert pod.inside() == Inside(addresses=(IPV4,))
        pod.reconcile()
        assert pod.inside() == Inside()


@pytest.mark.parametrize("pod", ["real"], indirect=True)
@pytest.mark.parametrize("later", [1350, MTU])
def test_interrupted_change_of_the_mtu_is_not_taken_for_the_runtimes(pod: RealPod, later: int) -> None:
    pod.reconcile()
    for _ in crashes_in(lambda: pod.reconcile(replace(pod.pair, mtu=1350))):
        pod.reconcile(replace(pod.pair, mtu=later))
        assert pod.inside() == Inside(mtu=later)
        pod.reconcile()
        assert pod.inside() == Inside()
        pod.delete(pod.pair)
        pod.reconcile()


@pytest.mark.parametrize("pod", ["real"], indirect=True)
def test_interface_that_has_taken_the_container_ends_index_keeps_its_mtu(pod: RealPod) -> None:
    pod.reconcile()
    index = pod.ip("-o", "link", "show", "eth0").partition(":")[0]
    pod.move_container_end()
    pod.ip("link", "add", "other", "index", index, "mtu", str(MTU), "type", "bridge")
    pod.reconcile(replace(pod.pair, mtu=1350))
    assert f"mtu {MTU} " in pod.ip("link", "show", "other")


def test_deleted_pair_is_recreated_and_handed_over_again(pod: Pod) -> None:
    pod.reconcile()
    take_over(pod)
    pod.delete(pod.pair)
    pod.reconcile()
    assert pod.inside() == Inside()
    take_over(pod)
    assert pod.plan() == ()


def test_mtu_follows_only_while_it_is_the_one_that_the_agent_has_set(pod: Pod) -> None:
    pod.reconcile()
    pod.set_link("eth0", OTHER_MAC, MTU)
    for mtu in (1400, 1350):
        pod.reconcile(replace(pod.pair, mtu=mtu))
        assert pod.inside() == Inside(mac=OTHER_MAC, mtu=mtu)
    pod.set_link("eth0", OTHER_MAC, 1300)
    for mtu in (1400, 1300, 1290, 1350):
        pod.reconcile(replace(pod.pair, mtu=mtu))
        assert pod.inside() == Inside(mac=OTHER_MAC, mtu=1300)
    assert [item.own_mtu for item in pod.observe() if isinstance(item, ContainerVeth)] == [1300]


def test_address_is_withdrawn_from_a_renamed_interface_and_restored(pod: Pod) -> None:
    pod.reconcile()
    pod.delete(pod.up)
    pod.set_link("net1", MAC, MTU)
    renamed = Inside("net1", is_up=False, gateways=())
    pod.reconcile(without=(pod.ipv4,))
    assert pod.inside() == renamed._replace(addresses=(IPV6,))
    pod.reconcile()
    assert pod.inside() == renamed


def test_routes_return_with_a_withdrawn_address_and_follow_the_gateway(pod: Pod) -> None:
    pod.reconcile()
    pod.reconcile(without=(pod.ipv4, pod.route))
    assert pod.inside() == Inside(addresses=(IPV6,), gateways=())
    pod.reconcile()
    assert pod.inside() == Inside()
    pod.reconcile(replace(pod.route, gateway="10.32.0.2"))
    assert pod.inside() == Inside(gateways=("10.32.0.2",))


def test_what_the_runtime_has_removed_does_not_return_when_the_desired_state_changes(pod: Pod) -> None:
    pod.reconcile()
    for item in (pod.ipv6, pod.route):
        pod.delete(item)
    pod.reconcile(without=(pod.ipv6,))
    pod.reconcile(replace(pod.route, gateway="10.32.0.2"))
    assert pod.inside() == Inside(addresses=(IPV4,), gateways=())


def test_changed_pair_is_removed_when_it_is_no_longer_desired(pod: Pod) -> None:
    pod.reconcile()
    take_over(pod)
    pod.reconcile(without=(pod.pair, pod.ipv4, pod.ipv6, pod.up, pod.route))


@pytest.mark.parametrize("pod", ["real"], indirect=True)
@pytest.mark.parametrize(("mac", "is_announced"), [(MAC, True), (OTHER_MAC, False)])
def test_mac_address_is_announced_only_while_the_interface_has_it(pod: RealPod, mac: str, is_announced: bool) -> None:
    pod.reconcile()
    pod.set_link("eth0", mac, MTU)
    assert pod.is_announced(MAC) == is_announced
    assert pod.is_announced("02:00:00:00:05:05"), "one that the bridge does not know"


def test_bandwidth_limits_change_in_place(pod: Pod) -> None:
    for limits in ((8_000_000, 800_000, 0, 0), (0, 0, 8_000_000, 800_000), ()):
        pod.reconcile(replace(pod.pair, limits=limits))
        assert pod.inside() == Inside()

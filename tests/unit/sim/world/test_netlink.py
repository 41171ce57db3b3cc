"""Tests each simulated netlink failure, and the kernel state that it leaves behind."""

import random

import pytest

from core.kernel.objects import (
    Bridge,
    ContainerAddress,
    ContainerLinkUp,
    ContainerVeth,
    Done,
    NextHop,
    Op,
    Refused,
    RetryLater,
    Unchanged,
    Verb,
)
from core.types import ShortId
from sim.world.kernel import FakeKernel
from sim.world.netlink import SLOW_US, Netlink, triggers_notification

BRIDGE = Bridge("weave", "02:00:00:00:00:01", 1376)
VETH = ContainerVeth("c", "ethwe", "vethwepl0000001", "/run/netns/c", "02:00:00:00:01:01", 1376)


def netlink(kind: str) -> Netlink:
    """Return a netlink channel on which every operation has the given fault."""
    channel = Netlink(random.Random(1))
    channel.set_fault(kind, 100)
    return channel


def create(kind: str, kernel: FakeKernel, item: Bridge | ContainerVeth) -> object:
    return netlink(kind).execute(kernel, Op(Verb.CREATE, item))


def test_busy_fault_asks_for_a_retry_and_leaves_the_kernel_unchanged() -> None:
    kernel = FakeKernel()
    assert isinstance(create("busy", kernel, BRIDGE), RetryLater)
    assert kernel.observe() == ()


def test_lost_response_applies_the_operation_and_a_retry_reports_unchanged() -> None:
    kernel = FakeKernel()
    assert isinstance(create("answer", kernel, BRIDGE), RetryLater)
    assert kernel.observe() == (BRIDGE,)
    assert kernel.execute(Op(Verb.CREATE, BRIDGE)) == Unchanged()


def test_partially_created_veth_pair_is_down_until_a_retry_completes_it() -> None:
    kernel = FakeKernel()
    kernel.execute(Op(Verb.CREATE, BRIDGE))
    assert isinstance(create("half", kernel, VETH), RetryLater)
    (veth,) = (item for item in kernel.observe() if isinstance(item, ContainerVeth))
    assert not veth.is_intact
    (plug,) = kernel.tables().plugs.values()
    assert (plug.is_up, plug.is_plugged, plug.has_program) == (False, False, False)
    assert kernel.execute(Op(Verb.CREATE, VETH)) == Done()
    assert VETH in kernel.observe()


def test_partial_creation_fault_does_not_affect_a_bridge() -> None:
    kernel = FakeKernel()
    assert create("half", kernel, BRIDGE) == Done()


def test_refused_fault_is_not_retryable_and_leaves_the_kernel_unchanged() -> None:
    kernel = FakeKernel()
    assert isinstance(create("refused", kernel, BRIDGE), Refused)
    assert kernel.observe() == ()


def test_slow_fault_increases_the_netlink_latency() -> None:
    usual = (50, 1_000)
    assert netlink("slow").delay_us(usual) >= SLOW_US[0]
    assert netlink("busy").delay_us(usual) <= usual[1]


def test_operations_succeed_again_after_faults_are_cleared() -> None:
    channel = netlink("busy")
    channel.set_fault("busy", 0)
    assert channel.execute(FakeKernel(), Op(Verb.CREATE, BRIDGE)) == Done()
    channel.set_fault("refused", 100)
    channel.end_faults()
    assert channel.execute(FakeKernel(), Op(Verb.CREATE, BRIDGE)) == Done()


@pytest.mark.parametrize(
    ("item", "is_notified"),
    [
        (BRIDGE, True),
        (VETH, True),
        (ContainerLinkUp("c", "ethwe", "/run/netns/c"), True),
        (ContainerAddress("c", "ethwe", "/run/netns/c", "10.32.0.1/12"), False),
        (NextHop(ShortId(1), ShortId(1), "10.0.0.1", 6784), False),
    ],
)
def test_only_link_changes_trigger_netlink_notifications(item: Bridge, is_notified: bool) -> None:
    assert triggers_notification(item) is is_notified

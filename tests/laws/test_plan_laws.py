"""Property tests of the reconciler's plans of kernel operations, from any kernel state and with failing operations."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from core.config import Config
from core.facts.types import AttachmentRecord
from core.ipam.address_range import universe_of
from core.kernel.desired_interfaces import attachment_objects, in_order
from core.kernel.objects import (
    Bridge,
    ContainerAddress,
    ContainerLinkUp,
    ContainerVeth,
    KernelObject,
    Op,
    OpResult,
    Refused,
    RetryLater,
    VxlanPort,
)
from core.kernel.plan import blocked_by_failure, plan
from core.mesh.forwarding.forwarding_state import overlay_objects
from core.types import HostPort, PeerName, ShortId
from sim.world.kernel import FakeKernel

ME = PeerName("02:00:00:00:00:01")
PEERS = tuple(PeerName(f"02:00:00:00:00:{index:02x}") for index in range(2, 6))
CONFIG = Config(peer=ME, nickname="me", universe=universe_of("10.32.0.0/12"))

CIDRS = [*(f"10.32.0.{n}/12" for n in range(1, 5)), *(f"fd00::{n}/64" for n in range(1, 3))]
addresses = st.lists(st.sampled_from(CIDRS), min_size=1, max_size=3, unique=True)
records = st.builds(
    AttachmentRecord,
    mac=st.sampled_from(["02:00:00:00:01:01", "02:00:00:00:01:02"]),
    addresses=addresses.map(tuple),
    netns=st.sampled_from(["/run/netns/one", "/run/netns/two"]),
    multicast_route=st.booleans(),
    why=st.just("attach"),
    at_ms=st.integers(0, 3),
)
attachments = st.dictionaries(st.sampled_from(["c1", "c2", "c3"]), records, max_size=3)
neighbours = st.sets(st.sampled_from(PEERS), max_size=3)


@st.composite
def desired_states(draw: st.DrawFn) -> tuple[KernelObject, ...]:
    """Generate a desired kernel state with direct and relayed peers, and containers."""
    direct = sorted(draw(neighbours))
    ids = {peer: ShortId(index + 2) for index, peer in enumerate(PEERS)}
    hops = {peer: draw(st.sampled_from(direct)) for peer in PEERS} if direct else {}
    hops.update({peer: peer for peer in direct})
    endpoints = {peer: HostPort(f"10.0.0.{ids[peer]}", 6784) for peer in direct}
    trees = {ME: (None, tuple(direct)), **{peer: (peer, ()) for peer in direct}}
    attached = [(name, "ethwe", record) for name, record in sorted(draw(attachments).items())]
    overlay = overlay_objects(CONFIG, ShortId(1), ids, hops, endpoints, trees)
    interfaces = (item for attachment in attached for item in attachment_objects(CONFIG, *attachment))
    return in_order((*overlay, *interfaces))


def kernel_with(objects: tuple[KernelObject, ...]) -> FakeKernel:
    kernel = FakeKernel()
    run(kernel, plan(objects, (), may_remove=True))
    assert set(kernel.observe()) == set(objects)
    return kernel


def run(kernel: FakeKernel, ops: tuple[Op, ...]) -> None:
    done: list[tuple[Op, OpResult]] = []
    for op in ops:
        done.append((op, blocked_by_failure(op, done) or kernel.execute(op)))
        check_fails_closed(kernel)


def check_fails_closed(kernel: FakeKernel) -> None:
    """Assert fail-closed state: a VXLAN port has a bridge; an interface that is up has a veth and an address."""
    objects = kernel.observe()
    has_bridge = any(isinstance(item, Bridge) for item in objects)
    for item in objects:
        if isinstance(item, VxlanPort):
            assert has_bridge
        if isinstance(item, ContainerLinkUp):
            related = [
                other
                for other in objects
                if isinstance(other, ContainerVeth | ContainerAddress)
                and (other.container, other.ifname) == (item.container, item.ifname)
            ]
            assert any(isinstance(other, ContainerVeth) for other in related), f"{item} without its veth pair"
            assert any(isinstance(other, ContainerAddress) for other in related), f"{item} without an address"


@given(desired_states(), desired_states())
def test_plan_reaches_the_desired_state_and_fails_closed_at_every_step(
    before: tuple[KernelObject, ...], after: tuple[KernelObject, ...]
) -> None:
    kernel = kernel_with(before)
    run(kernel, plan(after, kernel.observe(), may_remove=True))
    assert set(kernel.observe()) == set(after)


@given(desired_states())
def test_plan_is_empty_when_the_kernel_is_in_the_desired_state(objects: tuple[KernelObject, ...]) -> None:
    assert plan(objects, objects, may_remove=True) == ()
    assert plan(objects, objects, may_remove=False) == ()


@given(desired_states(), desired_states())
def test_plan_without_may_remove_keeps_unwanted_objects_unless_replaced(
    before: tuple[KernelObject, ...], after: tuple[KernelObject, ...]
) -> None:
    kernel = kernel_with(before)
    unwanted = {item.key for item in before} - {item.key for item in after}
    wanted_containers = {item.container for item in after if isinstance(item, ContainerVeth)}
    run(kernel, plan(after, kernel.observe(), may_remove=False))
    remaining = {item.key for item in kernel.observe()}
    for key in unwanted:
        # Objects of an attachment that is being reconfigured may have to be removed with it.
        assert key in remaining or key[1] in wanted_containers


@settings(max_examples=60)
@given(desired_states(), desired_states(), st.integers(0, 1 << 32))
def test_replanning_converges_after_failed_operations(
    before: tuple[KernelObject, ...], after: tuple[KernelObject, ...], seed: int
) -> None:
    entropy = random.Random(seed)
    kernel = kernel_with(before)

    def fail(_op: Op) -> OpResult | None:
        return RetryLater(100, "busy") if entropy.random() < 0.4 else None

    kernel.fail = fail
    for _ in range(3):
        run(kernel, plan(after, kernel.observe(), may_remove=True))
    kernel.fail = None
    run(kernel, plan(after, kernel.observe(), may_remove=True))
    run(kernel, plan(after, kernel.observe(), may_remove=True))
    assert set(kernel.observe()) == set(after)


@given(desired_states(), desired_states())
def test_replanning_converges_after_a_crash_at_any_operation(
    before: tuple[KernelObject, ...], after: tuple[KernelObject, ...]
) -> None:
    for count in range(len(plan(after, before, may_remove=True)) + 1):
        kernel = kernel_with(before)
        run(kernel, plan(after, kernel.observe(), may_remove=True)[:count])
        run(kernel, plan(after, kernel.observe(), may_remove=True))
        assert set(kernel.observe()) == set(after)


@given(desired_states(), desired_states(), st.data())
def test_plan_repairs_externally_deleted_or_unplugged_objects(
    before: tuple[KernelObject, ...], after: tuple[KernelObject, ...], data: st.DataObject
) -> None:
    kernel = kernel_with(before)
    for item in data.draw(st.lists(st.sampled_from(before), max_size=4)):
        if isinstance(item, ContainerVeth) and data.draw(st.booleans()):
            kernel.unplug(item)
        else:
            kernel.lose(item, is_held=data.draw(st.booleans()))
    for op in plan(after, kernel.observe(), may_remove=True):
        assert not isinstance(kernel.execute(op), RetryLater | Refused), op
    assert set(kernel.observe()) == set(after)


@pytest.mark.parametrize("may_remove", [True, False])
@given(objects=desired_states())
def test_plan_never_modifies_or_uses_a_foreign_bridge(may_remove: bool, objects: tuple[KernelObject, ...]) -> None:
    foreign = Bridge("weave", "02:ff:ff:ff:ff:ff", 1500)
    kernel = FakeKernel(foreign=(foreign,))
    for op in plan(objects, kernel.observe(), may_remove=may_remove):
        kernel.execute(op)
    assert kernel.foreign == (foreign,)
    assert not any(isinstance(item, Bridge | VxlanPort | ContainerVeth) for item in kernel.observe())

"""Tests incremental kernel reconciliation: a change to one container does not reread or compare the others."""

from dataclasses import replace

import pytest

from core.effects import Effect, Execute, LookAtKernel
from core.events import AttachRequested, DetachRequested, KernelChanged, KernelDumped, OpsDone
from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.objects import Bridge, ContainerVeth, KernelObject, Op, Refused
from core.kernel.plan import EXPOSED, AttachmentId
from core.kernel.reconciler import DUMP_TIMER, SWEEP_TIMER, KnownObjects, owner_of
from core.kernel.scope import HOST_SCOPE, Part
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import config, of

CONTAINER_COUNT = 20


class RecordingHost(Driven):
    """A host that records which parts of the kernel state were dumped, and which attachments were compared."""

    def __init__(self) -> None:
        self.dumps: list[Part] = []
        self.compared: list[tuple[AttachmentId, ...] | None] = []
        super().__init__(config(datapath=True))
        desired = self.book.replica.desired

        def recording_desired(owners: tuple[AttachmentId, ...] | None = None) -> tuple[KernelObject, ...]:
            self.compared.append(owners)
            return desired(owners)

        self.book.replica.desired = recording_desired  # type: ignore[method-assign]

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, LookAtKernel):
            self.dumps.append(effect.part)
            self.process(self.book.happens(KernelDumped(self.kernel.observe_scope(effect.part), effect.part)))
        else:
            super().run_effect(effect)

    def attach(self, name: str) -> None:
        assert "10.32" in self.send_request(
            lambda request: AttachRequested(request, name, "ethwe", f"/run/netns/{name}", (), multicast_route=True)
        )

    def pair_of(self, name: str) -> ContainerVeth:
        (pair,) = (item for item in self.kernel.observe() if isinstance(item, ContainerVeth) and item.container == name)
        return pair

    def notify(self, part: Part | None) -> None:
        """Report a kernel change, and run the resulting reconciliation."""
        self.process(self.book.happens(KernelChanged(part)))
        self.book.advance(1_000)
        self.process(self.book.fire_timer(DUMP_TIMER))
        self.settle()


@pytest.fixture
def host() -> RecordingHost:
    new_host = RecordingHost()
    for number in range(CONTAINER_COUNT):
        new_host.attach(f"c{number}")
    new_host.dumps.clear()
    new_host.compared.clear()
    return new_host


def test_attach_and_detach_do_not_dump_or_compare_other_containers(host: RecordingHost) -> None:
    host.attach("new")
    host.send_request(lambda request: DetachRequested(request, "new", "ethwe", ()))
    assert host.dumps == []
    assert {owner for owners in host.compared for owner in (("all",) if owners is None else owners)} == {
        ("new", "ethwe")
    }


def test_externally_deleted_interface_is_recreated_after_a_partial_dump(host: RecordingHost) -> None:
    pair = host.pair_of("c7")
    host.kernel.lose(pair)
    host.notify(Part((pair.host_ifname,)))
    assert host.dumps == [Part((pair.host_ifname,))]
    assert host.pair_of("c7") == pair
    assert set(host.compared) <= {(("c7", "ethwe"),), ()}


def test_kernel_notification_for_a_detached_interface_causes_no_dump(host: RecordingHost) -> None:
    host.send_request(lambda request: DetachRequested(request, "c3", "ethwe", ()))
    host.notify(Part((host_ifname("c3", "ethwe"),)))
    assert host.dumps == []


def test_bridge_mtu_is_restored_without_dumping_container_interfaces(host: RecordingHost) -> None:
    bridge = next(item for item in host.kernel.observe() if isinstance(item, Bridge))
    changed = replace(bridge, mtu=bridge.mtu - 1)
    host.kernel.leave_behind((changed,))
    host.notify(HOST_SCOPE)
    assert host.dumps == [HOST_SCOPE]
    assert bridge in host.kernel.observe()


def test_periodic_sweep_repairs_unreported_kernel_changes(host: RecordingHost) -> None:
    lost = [host.pair_of("c2"), host.pair_of("c9")]
    for pair in lost:
        host.kernel.lose(pair)
    host.book.advance(60_000)
    host.process(host.book.fire_timer(SWEEP_TIMER))
    host.settle()
    assert [host.pair_of("c2"), host.pair_of("c9")] == lost
    assert host.dumps == [], "the sweep does a full dump, not a partial one"


def test_interface_is_dumped_after_a_change_that_may_have_recreated_it(host: RecordingHost) -> None:
    pair = host.pair_of("c7")
    before = {item.key for item in host.kernel.observe()}
    host.kernel.lose(pair)
    # An address in another subnet changes the veth pair's subnet membership.
    host.send_request(lambda request: AttachRequested(request, "c7", "ethwe", "/run/netns/c7", ("10.2.1.7/24",), True))
    assert set(host.dumps) == {Part((pair.host_ifname,))}
    assert before <= {item.key for item in host.kernel.observe()}


def test_after_a_failure_only_the_interface_concerned_is_dumped(host: RecordingHost) -> None:
    pair = host.pair_of("c5")
    host.kernel.lose(pair)
    host.kernel.fail = lambda op: Refused("its container has ended", "", has_exited=True)
    host.notify(Part((pair.host_ifname,)))
    assert set(host.dumps) == {Part((pair.host_ifname,))}


@pytest.mark.parametrize("has_exited", [True, False])
def test_kernel_error_is_not_logged_if_the_container_has_exited(has_exited: bool) -> None:
    host = RecordingHost()
    host.attach("c1")
    pair = host.pair_of("c1")
    host.kernel.lose(pair)
    effects = host.book.happens(KernelDumped(host.kernel.observe()))
    ops: tuple[Op, ...] = of(effects, Execute)[0].ops
    effects = host.book.happens(OpsDone(tuple((op, Refused("no", "none", has_exited=has_exited)) for op in ops)))
    assert any("kernel refused" in str(effect) for effect in effects) is not has_exited


def test_known_objects_are_found_by_owner(host: RecordingHost) -> None:
    known = KnownObjects(host.kernel.observe())
    pair = host.pair_of("c4")
    assert known.owners(Part((pair.host_ifname, "other"))) == (("c4", "ethwe"),)
    assert pair in known.of(("c4", "ethwe"))
    assert all(owner_of(item) == EXPOSED for item in known.of(EXPOSED))
    for item in known.of(("c4", "ethwe")):
        known.drop(item.key)
    assert known.of(("c4", "ethwe")) == ()
    assert known.owners(Part((pair.host_ifname,))) == ()
    assert len(known.all()) == len(host.kernel.observe()) - 4

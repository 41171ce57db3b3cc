"""Tests that the kernel's table of reserved MAC addresses is reconciled separately from the host's routes."""

import pytest

from core.effects import Effect, Execute, LookAtKernel
from core.events import KernelChanged, KernelDumped, OpsDone
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, gone, put
from core.kernel.anti_spoofing import ReservedMacs
from core.kernel.objects import KernelObject, RetryLater
from core.kernel.plan import AttachmentId
from core.kernel.reconciler import DUMP_TIMER
from core.kernel.scope import HOST_SCOPE
from core.protocol.messages import Deltas
from crdt.fact import Origin
from crdt.store import Store
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import HIGH, config

FIRST = ReservedMacs("a1", ("02:00:00:00:00:a1",))
SECOND = ReservedMacs("a2", ("02:00:00:00:00:a2",))


class Host(Driven):
    """A host whose neighbour has one container, with the MAC address of `FIRST`."""

    def __init__(self) -> None:
        self.is_kernel_failing = False
        self._remote = Store()
        super().__init__(config(datapath=True, guards_macs=True))
        self.process(self.book.session(1, HIGH))
        self.set_remote_container("first", FIRST.macs[0])

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, LookAtKernel):
            self.process(self.book.happens(KernelDumped(self.kernel.observe_scope(effect.part), effect.part)))
        elif isinstance(effect, Execute) and self.is_kernel_failing:
            self.process(self.book.happens(OpsDone(tuple((op, RetryLater(100, "no memory")) for op in effect.ops))))
        else:
            super().run_effect(effect)

    def set_remote_container(self, name: str, mac: str) -> None:
        """Start a container on the neighbour, or remove it if `mac` is empty."""
        key = attachment_key(name, "ethwe")
        record = AttachmentRecord(
            mac=mac, addresses=("10.32.0.9/24",), netns="/n", multicast_route=False, why="", at_ms=0
        )
        change = put(key, record) if mac else gone(key, AttachmentRecord)
        self.process(self.book.hears(1, Deltas((self._remote.write(Origin(HIGH, 1), (change,)),))))
        self.settle()


def test_a_remote_container_compares_only_its_own_shard(monkeypatch: pytest.MonkeyPatch) -> None:
    host = Host()
    desired = host.book.replica.desired
    compared: list[KernelObject] = []

    def recording_desired(owners: tuple[AttachmentId, ...] | None = None) -> tuple[KernelObject, ...]:
        compared.extend(desired(owners))
        return desired(owners)

    monkeypatch.setattr(host.book.replica, "desired", recording_desired)
    host.set_remote_container("second", SECOND.macs[0])
    assert SECOND in host.kernel.observe()
    host.set_remote_container("second", "")
    assert SECOND not in host.kernel.observe()
    assert FIRST in host.kernel.observe()
    assert compared == [SECOND]


def test_a_dump_of_the_host_restores_lost_addresses_and_removes_unknown_ones() -> None:
    host = Host()
    host.kernel.lose(FIRST)
    host.kernel.leave_behind((SECOND,))
    host.process(host.book.happens(KernelChanged(HOST_SCOPE)))
    host.process(host.book.fire_timer(DUMP_TIMER))
    assert FIRST in host.kernel.observe()
    assert SECOND not in host.kernel.observe()


def test_a_failed_write_is_checked_with_a_dump_and_retried() -> None:
    host = Host()
    host.is_kernel_failing = True
    host.set_remote_container("second", SECOND.macs[0])
    assert host.book.replica.reconciler.lacks(SECOND.key)
    host.is_kernel_failing = False
    host.settle()
    assert SECOND in host.kernel.observe()
    assert not host.book.replica.reconciler.failures

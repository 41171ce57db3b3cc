"""Tests the `weave expose` addresses of a host that returns after it was removed and its addresses were taken over."""

import pytest

from core.attach.exposure import HOST_NETNS
from core.events import AttachRequested
from core.facts.keys import attachment_key, retired_key
from core.facts.types import AttachmentRecord, RetiredRecord, put
from core.kernel.nat_objects import BridgeAddress
from core.kernel.plan import EXPOSED
from crdt.fact import Origin
from crdt.stream import Stream
from sim.world.kernel import FakeKernel
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import LOW, ME, config


@pytest.mark.parametrize("has_rebooted", [True, False])
def test_a_removed_host_stays_exposed_only_if_its_kernel_still_has_the_address(has_rebooted: bool) -> None:
    before = Driven(config(datapath=True))
    before.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (), False))
    stream = before.book.replica.store.stream(before.book.replica.facts.me)
    assert stream is not None
    removed = RetiredRecord(stream.origin.incarnation, stream.head.seq, 0, ())
    remover = Stream.empty(Origin(LOW, 1)).append([put(retired_key(ME), removed)])
    kernel = FakeKernel() if has_rebooted else before.kernel
    after = Driven(config(datapath=True), (stream.delta(0), remover.delta(0)), kernel)
    record = after.book.replica.facts.get(ME, attachment_key(*EXPOSED), AttachmentRecord)
    bridge_addresses = [item.cidr for item in after.kernel.observe() if isinstance(item, BridgeAddress)]
    assert (record is None, bridge_addresses) == ((True, []) if has_rebooted else (False, ["10.32.0.1/24"]))
    if has_rebooted:
        assert after.book.replica.marks["returned.not-exposed"] == 1

"""Tests that updates to the kernel's table of other hosts' MAC addresses are batched in a large network."""

from __future__ import annotations

from core.attach.mac_owners import GATHER_FROM_PEERS, TIMER
from core.effects import SetTimer
from core.facts.keys import peer_key
from core.facts.types import PeerRecord, put
from core.protocol.messages import Deltas
from crdt.fact import Origin
from crdt.store import Store
from sim.world.kernel import FakeKernel
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import HIGH, config, of


def test_mac_table_updates_are_batched_in_a_large_network() -> None:
    host = Driven(config(datapath=True, guards_macs=True), (), FakeKernel())
    host.process(host.book.session(1, HIGH))

    def timers_after(*numbers: int) -> list[str]:
        record = put(peer_key(), PeerRecord("", "0", 6783, 0))
        deltas = tuple(Store().write(Origin(f"06:00:00:00:00:{number:02x}", 1), (record,)) for number in numbers)
        return [timer.name for timer in of(host.book.hears(1, Deltas(deltas)), SetTimer)]

    assert TIMER not in timers_after(0)
    assert TIMER in timers_after(*range(1, GATHER_FROM_PEERS))
    assert TIMER not in timers_after(200)
    host.book.fire_timer(TIMER)
    assert TIMER in timers_after(201)

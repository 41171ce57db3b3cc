"""Tests that a host whose journal was rolled back continues as a new incarnation."""

from core.events import (
    Allocate,
)
from core.facts.keys import peer_key
from core.facts.types import PeerRecord
from core.protocol.messages import Buckets, Deltas, Have, Need
from core.types import Instant
from crdt.fact import Origin
from tests.unit.core.playbook import HIGH, ME, Playbook, config, sent
from tests.unit.core.replica_requests import run_command


def test_a_rolled_back_journal_starts_a_new_incarnation() -> None:
    # The previous run wrote more facts than the journal has, and the neighbour received them.
    before = Playbook(config(targets=("10.0.0.9",)))
    before.start()
    before.advance(15_000)
    before.fire_timer("mesh/alone")
    old = before.replica.store.delta_for(Origin(ME, 1), 0)
    run_command(before, 1, Allocate("c1", ""))
    lost = before.replica.store.delta_for(Origin(ME, 1), 0)

    host = Playbook(config(targets=("10.0.0.9",)), streams=(old,))
    host.start()
    host.session(1, HIGH)
    host.hears(1, Have(((Origin(ME, 1), lost.head.seq),)))
    assert host.replica.facts.me == Origin(ME, 2)
    host.hears(1, Buckets((0,) * 64, False))
    (need,) = sent(host.hears(1, Have(((Origin(ME, 1), lost.head.seq),))), Need)
    assert [origin for origin, _ in need.known] == [Origin(ME, 1)]
    host.hears(1, Deltas((lost,)))
    assert [str(cidr) for cidr in host.replica.allocator.held("c1")] == ["10.32.0.1/24"], "the lease is recovered"
    record = host.replica.facts.get(ME, peer_key(), PeerRecord)
    assert record is not None
    assert record.adopts == 1
    assert host.replica.store.head(Origin(ME, 1)) is None


def test_repeated_rollbacks_raise_the_alarm_that_a_peer_name_is_used_twice() -> None:
    host = Playbook(config(targets=("10.0.0.9",)))
    host.start()
    host.session(1, HIGH)

    def alarms() -> str:
        return " ".join(host.replica.describe(Instant(host.now_ms, 0)).alarms)

    host.hears(1, Have(((Origin(ME, 1), 1000),)))
    assert "copy of this disk" not in alarms(), "the journal may have been rolled back"
    host.hears(1, Have(((Origin(ME, 3), 1),)))
    assert (
        f"peers have reported facts under this host's name {ME} that it never wrote (2 times since the agent started)"
        in alarms()
    )
    assert "'weave reset --force' and then 'weave launch' with another --name" in alarms()

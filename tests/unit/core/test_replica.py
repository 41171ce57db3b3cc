"""Tests the agent's state machine (`Replica`): which effects wait for a disk commit, and disk failure handling."""

from __future__ import annotations

import zlib

import pytest

from core.effects import Answer, Dial, Ok, Persist, Refusal
from core.events import (
    Allocate,
    Claim,
    CommandReceived,
    Connect,
    DialFailed,
    Forget,
    Leave,
    Lookup,
    Persisted,
    PersistFailed,
    RemovePeers,
    TimerFired,
)
from core.facts.keys import peer_key, target_key
from core.facts.types import PeerRecord, TargetList, TargetRecord, put
from core.mesh.connections.configured_targets import SINGLE_MAX, named_targets, targets_in
from core.mesh.mesh import ALONE
from core.protocol.messages import Buckets, Deltas, Have, Need
from core.types import Instant, RequestId
from crdt.fact import Delta, Origin
from crdt.store import Store
from tests.unit.core.playbook import HIGH, ME, Playbook, config, of, sent


def run_command(host: Playbook, number: int, command: object) -> list[Answer]:
    return of(host.happens(CommandReceived(RequestId(number), command)), Answer)  # type: ignore[arg-type]  # commands


def test_a_request_is_answered_only_when_its_fact_is_durable() -> None:
    host = Playbook()
    host.start()
    host.is_disk_healthy = False
    effects = host.happens(CommandReceived(RequestId(1), Allocate("c1", "")))
    assert not of(effects, Answer)
    (persist,) = of(effects, Persist)
    assert persist.sync
    answers = of(host.happens(Persisted(persist.ticket)), Answer)
    assert [answer.reply for answer in answers] == [Ok("10.32.0.1/24")]


def test_fact_is_announced_to_neighbours_only_when_it_is_durable() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH)
    host.fire_timer("mesh/announce")
    host.is_disk_healthy = False
    persist = of(host.happens(CommandReceived(RequestId(1), Allocate("c1", ""))), Persist)[-1]
    assert not sent(host.fire_timer("mesh/digest"), Have)
    host.happens(Persisted(persist.ticket))
    (have,) = sent(host.fire_timer("mesh/announce"), Have)
    me = Origin(ME, 1)
    assert dict(have.heads) == {me: host.replica.store.have()[me]}


def test_own_facts_are_not_committed_until_the_initial_sync_ends() -> None:
    host = Playbook(config(targets=("10.0.0.9",)))
    effects = host.start()
    assert of(effects, Dial)
    assert not of(effects, Persist), "a neighbour may have newer facts of this host than its journal"
    assert not run_command(host, 1, Allocate("c1", ""))
    host.advance(15_000)
    effects = host.fire_timer("mesh/alone")
    assert of(effects, Persist)
    assert of(effects, Answer)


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


def test_full_disk_rejects_new_requests_and_later_commits_only_the_pending_one() -> None:
    host = Playbook()
    host.start()
    host.is_disk_healthy = False
    (persist,) = of(host.happens(CommandReceived(RequestId(1), Allocate("c1", ""))), Persist)
    (answer,) = of(host.happens(PersistFailed(persist.ticket, "no space left on device; free some")), Answer)
    assert isinstance(answer.reply, Refusal)
    assert answer.reply.why == (
        "not saved yet: no space left on device; free some; the change takes effect as soon as the journal is "
        "writable again, see 'weave status'"
    )
    effects = host.happens(CommandReceived(RequestId(2), Allocate("c2", "")))
    assert not of(effects, Persist), "the write is not retried immediately"
    assert [answer.reply for answer in of(effects, Answer)] == [
        Refusal("cannot save: no space left on device; free some; then try again")
    ]
    host.advance(5_000)
    (retry,) = of(host.fire_timer("disk"), Persist)
    host.happens(Persisted(retry.ticket))
    host.is_disk_healthy = True
    assert [answer.reply for answer in run_command(host, 3, Allocate("c1", ""))] == [Ok("10.32.0.1/24")]
    idents = [fact.key.split("/")[1] for fact in retry.deltas[-1].facts if fact.key.startswith("ip/")]
    assert idents == ["c1"], "the rejected request never takes effect"


def test_rmpeer_or_reset_rejected_on_a_full_disk_never_takes_effect() -> None:
    host = Playbook()
    host.start()
    host.is_disk_healthy = False
    (persist,) = of(host.happens(CommandReceived(RequestId(1), Allocate("c1", ""))), Persist)
    host.happens(PersistFailed(persist.ticket, "no space left on device"))
    for number, command in ((2, RemovePeers((HIGH,), True)), (3, Leave())):
        (answer,) = of(host.happens(CommandReceived(RequestId(number), command)), Answer)
        assert answer.reply == Refusal("cannot save: no space left on device; then try again")
    host.advance(5_000)
    (retry,) = of(host.fire_timer("disk"), Persist)
    host.is_disk_healthy = True
    host.happens(Persisted(retry.ticket))
    assert [answer.reply for answer in run_command(host, 4, Allocate("c2", ""))] == [Ok("10.32.0.2/24")]


def test_lookup_does_not_wait_for_the_initial_sync() -> None:
    host = Playbook(config(targets=("10.0.0.9",)))
    host.start()
    assert [answer.reply for answer in run_command(host, 1, Lookup("c1", ""))] == [Ok("")]


def test_a_claim_outside_the_range_is_accepted() -> None:
    host = Playbook()
    host.start()
    assert [answer.reply for answer in run_command(host, 1, Claim("c1", "192.168.1.1/24"))] == [Ok("")]
    (bad,) = run_command(host, 2, Claim("c1", "10.32.0.300/24"))
    assert isinstance(bad.reply, Refusal)


def test_saved_targets_are_dialled_after_a_restart_only_with_resume() -> None:
    host = Playbook()
    host.start()
    run_command(host, 1, Connect(("10.0.0.7",), replace=False))
    stream: Delta = host.replica.store.delta_for(Origin(ME, 1), 0)
    resumed = Playbook(config(resume=True), streams=(stream,))
    assert of(resumed.start(), Dial) == [Dial("10.0.0.7")]
    fresh = Playbook(config(), streams=(stream,))
    assert of(fresh.start(), Dial) == []


def test_resumed_agent_dials_its_current_targets_not_the_launch_targets() -> None:
    launched = config(targets=("10.0.0.7",), resume=True)
    host = Playbook(launched)
    assert of(host.start(), Dial) == [Dial("10.0.0.7")], "the launch targets apply until they are changed"
    host.happens(DialFailed("10.0.0.7", "no route to host"))
    run_command(host, 1, Connect(("10.0.0.8",), replace=False))
    run_command(host, 2, Forget(("10.0.0.7",)))
    stream: Delta = host.replica.store.delta_for(Origin(ME, 1), 0)
    assert of(Playbook(launched, streams=(stream,)).start(), Dial) == [Dial("10.0.0.8")]


def test_targets_of_a_previous_incarnation_are_restored_only_with_resume() -> None:
    before = Playbook()
    before.start()
    run_command(before, 1, Connect(("10.0.0.7",), replace=False))
    stream: Delta = before.replica.store.delta_for(Origin(ME, 1), 0)
    for resume, expected_dials in ((True, [Dial("10.0.0.7")]), (False, [])):
        host = Playbook(config(resume=resume), streams=(stream,), incarnation=2)
        assert of(host.start(), Dial) == expected_dials
        targets = [record.name for _, record in host.replica.facts.of(ME, TargetRecord)]
        assert targets == [dial.target for dial in expected_dials]


@pytest.mark.parametrize("incarnation", [1, 2], ids=["journal kept", "journal lost"])
def test_thousands_of_targets_are_stored_compactly_and_survive_a_restart(incarnation: int) -> None:
    names = tuple(f"node-{number}.rack-{number % 7}.example.org" for number in range(3_000))
    before = Playbook(config(targets=names))
    before.start()
    before.happens(TimerFired(ALONE))
    run_command(before, 1, Forget((names[0], names[-1])))
    stream: Delta = before.replica.store.delta_for(Origin(ME, 1), 0)
    assert len(stream.facts) < 50
    assert sum(len(fact.body or b"") for fact in stream.facts) < 20_000
    host = Playbook(config(resume=True), streams=(stream,), incarnation=incarnation)
    host.start()
    host.happens(TimerFired(ALONE))
    assert sorted(host.replica.mesh.dialler.named()) == sorted(names[1:-1])


def test_targets_that_an_older_version_has_saved_one_by_one_are_all_kept() -> None:
    names = [f"10.0.0.{number}" for number in range(200)]
    stream = Store().write(Origin(ME, 1), [put(target_key(name), TargetRecord(name)) for name in names])
    host = Playbook(config(resume=True), streams=(stream,))
    host.start()
    assert sorted(named_targets(host.replica.facts)) == sorted(host.replica.mesh.dialler.named()) == sorted(names)
    assert len(host.replica.facts.of(ME, TargetRecord)) == SINGLE_MAX


@pytest.mark.parametrize("names", [b"", b"no zlib", zlib.compress(b"\xff\n"), zlib.compress(bytes(1 << 23))], ids=len)
def test_corrupt_or_oversized_target_list_decodes_to_no_targets(names: bytes) -> None:
    assert targets_in([TargetList(names)]) == ()


def test_target_of_maximum_length_can_be_added_and_forgotten() -> None:
    longest = f"{'ü' * 253}:65535"
    host = Playbook()
    host.start()
    run_command(host, 1, Connect((longest,), replace=False))
    assert host.replica.describe(Instant(host.now_ms, 0)).mesh.targets == (longest,)
    run_command(host, 2, Forget((longest,)))
    assert host.replica.describe(Instant(host.now_ms, 0)).mesh.targets == ()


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

"""Tests the agent's state machine (`Replica`): which effects wait for a disk commit, and disk failure handling."""

from core.effects import Answer, Ok, Persist, Refusal
from core.events import (
    Allocate,
    Claim,
    CommandReceived,
    Leave,
    Persisted,
    PersistFailed,
    RemovePeers,
)
from core.protocol.messages import Have
from core.types import RequestId
from crdt.fact import Origin
from tests.unit.core.playbook import HIGH, ME, Playbook, of, sent
from tests.unit.core.replica_requests import run_command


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


def test_a_claim_outside_the_range_is_accepted() -> None:
    host = Playbook()
    host.start()
    assert [answer.reply for answer in run_command(host, 1, Claim("c1", "192.168.1.1/24"))] == [Ok("")]
    (bad,) = run_command(host, 2, Claim("c1", "10.32.0.300/24"))
    assert isinstance(bad.reply, Refusal)

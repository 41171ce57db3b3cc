"""Tests what waits for the initial sync, and which connections are restored after the loss of the journal."""

from core.effects import Answer, Dial, Ok, Persist
from core.events import (
    Allocate,
    Connect,
    Lookup,
)
from core.facts.types import TargetRecord
from core.protocol.messages import Digest
from crdt.fact import Delta, Origin
from tests.unit.core.playbook import HIGH, ME, Playbook, config, of
from tests.unit.core.replica_requests import run_command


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


def test_lookup_does_not_wait_for_the_initial_sync() -> None:
    host = Playbook(config(targets=("10.0.0.9",)))
    host.start()
    assert [answer.reply for answer in run_command(host, 1, Lookup("c1", ""))] == [Ok("")]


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


def test_only_a_matching_digest_ends_the_initial_sync() -> None:
    host = Playbook(config(targets=("10.0.0.9",)))
    host.start()
    host.session(1, HIGH)
    root = host.replica.store.digest.root
    assert not of(host.hears(1, Digest(root ^ 1)), Persist)
    assert of(host.hears(1, Digest(root)), Persist)

"""Tests how connection targets are stored, and when they are dialled after a restart."""

import zlib

import pytest

from core.effects import Dial
from core.events import (
    Connect,
    DialFailed,
    Forget,
    TimerFired,
)
from core.facts.keys import target_key
from core.facts.types import TargetList, TargetRecord, put
from core.mesh.connections.configured_targets import SINGLE_MAX, named_targets, targets_in
from core.mesh.mesh import ALONE
from core.types import Instant
from crdt.fact import Delta, Origin
from crdt.store import Store
from tests.unit.core.playbook import ME, Playbook, config, of
from tests.unit.core.replica_requests import run_command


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

"""Tests which facts prove that a neighbour is too old. `tests/sim` runs the code of old releases."""

import pytest

from core.mesh.connections.oldest_peer import OldPeers
from tests.unit.core.contexts import context_of, introduce, link_to, publish, reach
from tests.unit.core.playbook import HIGH, ME, hello


@pytest.mark.parametrize(("protocol_max", "is_refused"), [(1, True), (2, False)])
def test_old_record_counts_only_with_newer_facts_and_the_old_protocol(protocol_max: int, is_refused: bool) -> None:
    context = context_of()
    introduce(context, HIGH, version="0.17.0")
    old_peers, greeting = OldPeers(context), hello(HIGH, protocol_max=protocol_max)
    old_peers.greeted(greeting)
    assert old_peers.refusal(greeting) == ""
    publish(context, HIGH, link_to(ME))
    assert bool(old_peers.refusal(greeting)) is is_refused


def test_stale_record_from_a_third_host_refuses_a_process_only_once() -> None:
    context = context_of()
    old_peers, greeting = OldPeers(context), hello(HIGH, protocol_max=1)
    old_peers.greeted(greeting)
    introduce(context, HIGH, version="0.17.0")
    assert old_peers.refusal(greeting)
    old_peers.greeted(greeting)
    assert old_peers.refusal(greeting) == "", "its own facts get a chance to replace the record"
    publish(context, HIGH, link_to(ME))
    for _ in range(2):
        assert old_peers.refusal(greeting)
        old_peers.greeted(greeting)


def test_alarm_omits_hosts_that_are_kept_apart_on_purpose() -> None:
    context = context_of()
    introduce(context, HIGH, version="0.17.0")
    reach(context, HIGH)
    old_peers = OldPeers(context)
    assert len(list(old_peers.problems(separated=()))) == 1
    assert list(old_peers.problems(separated=(HIGH,))) == []
    context.excluded = (HIGH,)
    assert list(old_peers.problems(separated=())) == []

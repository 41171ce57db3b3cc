"""Tests which facts prove that a neighbour is too old. `tests/sim` runs the code of old releases."""

from __future__ import annotations

import pytest

from core.mesh.connections.oldest_peer import OldPeers
from tests.unit.core.contexts import context_of, introduce, link_to, publish
from tests.unit.core.playbook import HIGH, ME, hello


@pytest.mark.parametrize(("protocol_max", "is_refused"), [(1, True), (2, False)])
def test_old_record_counts_only_with_newer_facts_and_the_old_protocol(protocol_max: int, is_refused: bool) -> None:
    context = context_of()
    introduce(context, HIGH, version="0.16.0")
    old_peers, greeting = OldPeers(context), hello(HIGH, protocol_max=protocol_max)
    old_peers.greeted(greeting)
    assert old_peers.refusal(greeting) == ""
    publish(context, HIGH, link_to(ME))
    assert bool(old_peers.refusal(greeting)) is is_refused

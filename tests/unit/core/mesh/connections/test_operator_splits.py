"""Tests which neighbours count as separated on purpose by `weave forget`."""

from __future__ import annotations

import pytest

from core.context import Context
from core.facts.keys import forgotten_key, target_key
from core.facts.types import ForgottenRecord, TargetRecord, put
from core.mesh.connections.operator_splits import separated_neighbours
from core.types import PeerName
from tests.unit.core.contexts import context_of, introduce, link_to, publish
from tests.unit.core.playbook import HIGH, LOW, ME


def triangle() -> Context:
    """Return a host that has links to two peers, and has forgotten the lower one."""
    context = context_of()
    introduce(context, ME, LOW, HIGH)
    publish(context, ME, link_to(LOW, "10.0.0.1:6783"), link_to(HIGH, "[fd00::9]:6783"))
    publish(context, ME, put(forgotten_key(LOW), ForgottenRecord("10.0.0.1:6783")))
    return context


def add_target(context: Context, peer: PeerName, target: str) -> None:
    publish(context, peer, put(target_key(target), TargetRecord(target)))


def test_hosts_that_are_configured_to_join_a_forgotten_peer_are_separated_with_it() -> None:
    context = triangle()
    assert separated_neighbours(context.facts, ME) == [LOW]
    add_target(context, HIGH, "10.0.0.1:6783")
    assert separated_neighbours(context.facts, ME) == [LOW, HIGH]


@pytest.mark.parametrize("target", ["[fd00::9]:6783", "n9:6783", "lb.example.com:6783"])
def test_nobody_is_separated_while_targets_may_still_join_both_hosts(target: str) -> None:
    context = triangle()
    add_target(context, HIGH, "10.0.0.1:6783")
    add_target(context, ME, target)
    assert separated_neighbours(context.facts, ME) == []


def test_unresolved_target_is_not_taken_for_the_forgotten_peer() -> None:
    context = triangle()
    add_target(context, ME, "lb.example.com:6783")
    assert separated_neighbours(context.facts, ME) == [LOW]

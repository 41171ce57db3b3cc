"""Tests when a peer counts as removed."""

import pytest

from core.facts.keys import retired_key
from core.facts.removed_peers import removals, retire
from core.facts.types import RetiredRecord, put
from tests.unit.core.contexts import context_of, introduce, link_to, publish
from tests.unit.core.playbook import HIGH, LOW, ME


@pytest.mark.parametrize("incarnation", [1, 2])
def test_peer_is_removed_until_it_publishes_a_newer_fact(incarnation: int) -> None:
    context = context_of()
    introduce(context, LOW, HIGH)
    context.write(retire(context, LOW, ()))
    assert list(context.removed_peers()) == [LOW]
    publish(context, LOW, link_to(ME), incarnation=incarnation)
    assert not context.removed_peers()


def test_removals_of_a_peer_are_listed_oldest_first() -> None:
    context = context_of()
    for remover, target, at_ms in ((ME, LOW, 20), (HIGH, LOW, 10), (HIGH, ME, 5)):
        publish(context, remover, put(retired_key(target), RetiredRecord(1, 1, at_ms, ())))
    assert [remover for remover, _ in removals(context, LOW)] == [HIGH, ME]

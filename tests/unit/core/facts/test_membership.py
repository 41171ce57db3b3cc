"""Tests each row of the table of membership states, and their precedence."""

from collections.abc import Callable

import pytest

from core.context import Context
from core.facts.keys import home_key
from core.facts.membership import Membership, has_left, membership_of
from core.facts.purge_list import parts_for
from core.facts.removed_peers import position, retire
from core.facts.types import HomeRecord, gone, put
from tests.unit.core.contexts import context_of, introduce, publish
from tests.unit.core.playbook import HIGH, LOW

Step = Callable[[Context], None]


def join(context: Context) -> None:
    introduce(context, LOW)
    publish(context, LOW, put(home_key(), HomeRecord("10.32.0.0/12", "ring")))


def reset(context: Context) -> None:
    publish(context, LOW, gone(home_key(), HomeRecord))


def remove(context: Context) -> None:
    context.write(retire(context, LOW, ()))


def lock_out(context: Context) -> None:
    context.excluded = (LOW,)


def revoke(context: Context) -> None:
    context.excluded = context.revoked = (LOW,)


def purge(context: Context) -> None:
    publish(context, HIGH, *parts_for({LOW: position(context, LOW)}))


HISTORIES: list[tuple[tuple[Step, ...], Membership]] = [
    ((), Membership.UNKNOWN),
    ((join,), Membership.MEMBER),
    ((join, lock_out), Membership.NOT_ADMITTED),
    ((join, revoke), Membership.REVOKED),
    ((join, reset), Membership.LEFT),
    ((join, reset, revoke), Membership.LEFT),
    ((join, reset, join), Membership.MEMBER),
    ((remove,), Membership.REMOVED),
    ((join, remove), Membership.REMOVED),
    ((join, reset, remove), Membership.REMOVED),
    ((join, revoke, remove), Membership.REMOVED),
    ((join, remove, join), Membership.MEMBER),
    ((join, reset, purge), Membership.PURGED),
    ((join, remove, purge), Membership.PURGED),
]


def after(*steps: Step) -> Context:
    context = context_of()
    for step in steps:
        step(context)
    return context


@pytest.mark.parametrize(
    ("steps", "expected"), HISTORIES, ids=[", ".join(step.__name__ for step in steps) for steps, _ in HISTORIES]
)
def test_state_follows_from_what_happened_to_the_host(steps: tuple[Step, ...], expected: Membership) -> None:
    context = after(*steps)
    assert membership_of(context, LOW) is expected
    assert membership_of(context.snapshot(), LOW) is expected


def test_every_state_is_tested() -> None:
    assert {state for _, state in HISTORIES} == set(Membership)


def test_only_a_known_host_can_have_left() -> None:
    assert not has_left(after().facts, LOW)
    assert not has_left(after(join, remove).facts, LOW)
    assert has_left(after(join, reset, remove).facts, LOW)

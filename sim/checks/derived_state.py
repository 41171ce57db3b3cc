"""Compares every memo and index of an agent (`core.facts.derived`) with a fresh value. It is a part of I4.

A memo knows which facts its function reads, but not whether it also reads other state. This check finds such an input
once it has changed. It leaves all memos as they were, so it does not change the run.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from core.facts.derived import Index, Memo
from core.facts.index import FactId, FactIndex
from core.replica import Replica
from sim.expected.state import Violation
from sim.world.host import Host

EVENTS_MIN = 200
"""Events between two samples. A comparison reads all facts, so there is also at least one event for each of them."""

# The simulator compares values of all types alike.
AnyMemo = Memo[..., Any]
AnyIndex = Index[Any, Any]


class DerivedStateChecks:
    """Samples the events of a run."""

    def __init__(self) -> None:
        self._events_left = EVENTS_MIN

    def applied(self, host: Host) -> None:
        """Check the host that has handled an event, if that event is sampled. Raises: Violation."""
        self._events_left -= 1
        if self._events_left <= 0 and isinstance(host.replica, Replica):
            self._events_left = max(EVENTS_MIN, host.replica.store.fact_count())
            self.check(host, host.replica)

    def check(self, host: Host, replica: Replica) -> None:
        """Check one host. Raises: Violation."""
        if stale := stale_values(replica.facts):
            raise Violation(f"I4: on {host.name}, the kept result of {' and of '.join(stale)} differs from a fresh one")


def stale_values(facts: FactIndex) -> list[str]:
    """Return the names of the functions whose memo or index is stale, sorted."""
    dependents = list(facts.inputs.dependents)
    memos = [item for item in dependents if isinstance(item, Memo)]
    indexes = [item for item in dependents if isinstance(item, Index)]
    # A memo that knows that it is outdated would compute its result again.
    kept = [(memo, memo.arguments) for memo in memos if memo.arguments is not None and not memo.is_outdated()]
    stale = [index.terms_of for index in indexes if {term: index[term] for term in index} != _groups(facts, index)]
    with _emptied(facts, memos):
        fresh = [(memo, memo.function(*args, **kwargs)) for memo, (args, kwargs) in kept]
    stale += (memo.function for memo, result in fresh if result != memo.result)
    return sorted(getattr(function, "func", function).__qualname__ for function in stale)


@contextmanager
def _emptied(facts: FactIndex, memos: list[AnyMemo]) -> Iterator[None]:
    """Make memos forget their results for a while, so that a function that calls others gets fresh values from them."""
    states, versions = [vars(memo).copy() for memo in memos], facts.inputs.versions.copy()
    for memo in memos:
        memo.forget()
    try:
        yield
    finally:
        facts.inputs.versions = versions
        for memo, state in zip(memos, states, strict=True):
            memo.__dict__ = state


def _groups(facts: FactIndex, index: AnyIndex) -> dict[object, dict[FactId, object]]:
    groups: dict[object, dict[FactId, object]] = {}
    for kind in index.kinds:
        for peer, key, body in facts.all(kind):
            for term in index.terms_of(peer, key, body):
                groups.setdefault(term, {})[peer, key] = body
    return groups

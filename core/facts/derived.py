"""The two ways to keep something that follows from the facts. Both take a pure function, and are always current.

- A `Memo` keeps the result of a function, and computes it again when an argument changes, or a fact that it has read.
- An `Index` groups the facts of all hosts by the terms that a function yields. A changed fact costs O(its terms).
  A component that acts on single changes takes them from its index.

The functions must have no effects, and nobody may modify their results. The simulator compares every memo and index
with a fresh value (`sim.checks.derived_state`).

A few views are not pure, because they remember the recent past until the agent restarts:

- Routes: The last graph, because it is rebuilt at a limited rate.
- DNS: Which hosts were reachable a few seconds ago.
- Policies and separations: The version in force, while a restored host has not published it again.
- The firewall for the agents' ports: Every address at which a host was seen, until it is purged.

Source: the tracked functions of Salsa; the indexers of client-go and of Cilium's statedb.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping

from core.facts.index import FactId, FactIndex
from core.facts.types import Body
from core.types import PeerName

Arguments = tuple[tuple[object, ...], Mapping[str, object]]


class Memo[**P, T]:
    """A function of the facts and of its arguments, with its last result.

    The function may read facts, indexes and other memos, and those reads are recorded. Any other state that can change
    must be an argument, and must be replaced rather than modified. Arguments and results are compared with `==`, which
    ignores the order of a dict.
    """

    result: T

    def __init__(self, facts: FactIndex, function: Callable[P, T]) -> None:
        self.function = function
        self.arguments: Arguments | None = None
        """Those from which the result was computed; None before the first call."""
        self._last_arguments: Arguments | None = None
        """Equal ones, from the last call. The next call probably has the same objects, which compare at once."""
        self.reads: Mapping[object, int] = {}
        self._inputs = facts.inputs
        self._revision = 0
        facts.inputs.dependents.add(self)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> T:
        """Return the result. It is the same object for as long as it is equal, so `is` detects a change."""
        inputs, arguments = self._inputs, (args, kwargs)
        if arguments != self._last_arguments or (self._revision != inputs.revision and self.is_outdated()):
            self._compute(*args, **kwargs)
        self._last_arguments, self._revision = arguments, inputs.revision
        if inputs.reads is not None:
            inputs.reads.update(self.reads)
        return self.result

    def is_outdated(self) -> bool:
        """Return whether something that the function has read has changed since."""
        return not self.reads.items() <= self._inputs.versions.items()

    def forget(self) -> None:
        """Make the next call compute its result."""
        self.arguments = self._last_arguments = None

    def _compute(self, *args: P.args, **kwargs: P.kwargs) -> None:
        inputs = self._inputs
        reads: dict[object, int] = {}
        outer, inputs.reads = inputs.reads, None if inputs.is_fixed else reads
        try:
            result = self.function(*args, **kwargs)
        finally:
            inputs.reads = outer
        if self.arguments is None or result != self.result:
            self.result = result
        self.arguments, self.reads = (args, kwargs), reads


class Index[T, B: Body]:
    """The facts of some types, grouped by terms. The terms of a fact may depend only on that fact and on constants."""

    def __init__(
        self,
        facts: FactIndex,
        kinds: tuple[type[B], ...],
        terms_of: Callable[[PeerName, str, B], Iterable[T]],
        *,
        keeps_changes: bool = False,
    ) -> None:
        """With `keeps_changes`, changes accumulate until `take_changes`. The present facts are the first of them."""
        self.kinds = kinds
        self.terms_of = terms_of
        self._keeps_changes = keeps_changes
        self.changes: dict[T, Mapping[FactId, B]] = {}
        self._inputs = facts.inputs
        self._groups: dict[T, dict[FactId, B]] = {}
        facts.inputs.dependents.add(self)
        facts.subscribe(kinds, self._update)

    def __getitem__(self, term: T) -> Mapping[FactId, B]:
        """Return the facts with a term, if any, in no particular order. The next change may modify the mapping."""
        self._inputs.read((self, term) if term in self._groups else self)
        return self._groups.get(term, {})

    def __iter__(self) -> Iterator[T]:
        """Yield the terms that have facts, in no particular order."""
        self._inputs.read(self)
        return iter(self._groups)

    def __contains__(self, term: T) -> bool:
        return bool(self[term])

    def take_changes(self) -> dict[T, Mapping[FactId, B]]:
        """Return the terms whose facts were written since the last call, each with the facts that it had then."""
        changes, self.changes = self.changes, {}
        return changes

    def _update(self, fact: FactId, body: B, is_added: bool) -> None:
        for term in dict.fromkeys(self.terms_of(*fact, body)):
            if self._keeps_changes and term not in self.changes:
                self.changes[term] = dict(self._groups.get(term, ()))
            self._inputs.change((self, term))
            if term not in self._groups:
                self._groups[term] = {}
                self._inputs.change(self)
            if is_added:
                self._groups[term][fact] = body
            elif len(self._groups[term]) > 1:
                del self._groups[term][fact]
            else:
                del self._groups[term]
                self._inputs.change(self)

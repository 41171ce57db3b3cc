"""Counts how many runs in a batch of simulations reached each marked code path and applied each kind of action.

The marked paths are in `core.coverage_marks`; an action is a user request or a fault. Anything that no run reached is
listed first, because the simulator has not tested it.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

from core.coverage_marks import MARKS
from sim.actions import ACTIONS
from sim.explore.results import Result

SCRIPTED = ("apply-policy-yaml", "clone", "lie-about-sync", "relaunch", "remove-named-policy", "set-password")
"""Actions outside the fault model, or with a user's own input. Only scripted scenarios use them."""
FORBIDDEN_MARKS = ("gossip.corrupt-replaced", "gossip.equivocation", "gossip.gap", "ipam.note-denies")
"""Marks that a correct cluster never reaches, so they do not count as missing coverage."""
COLUMNS = 3
COLUMN_WIDTH = 38
RARE = 12
"""Number of marks that are listed with their counts, rarest first."""


class Tally:
    """Totals over the results of a campaign."""

    def __init__(self) -> None:
        self.seeds = 0
        self.failed = 0
        """Number of seeds with a violation."""
        self.partitioned = 0
        """Number of seeds that checked connectivity during a partition."""
        self.virtual_ms = 0
        self.cpu_ms = 0
        self.events = 0
        """Number of trace lines."""
        self.marks: Counter[str] = Counter()
        """Number of seeds that reached each mark."""
        self.actions: Counter[str] = Counter()
        """Number of seeds that applied each kind of action."""
        self.outcomes: Counter[str] = Counter()
        """Number of responses of each kind."""

    def add(self, result: Result) -> None:
        """Add a result to the totals."""
        self.seeds += 1
        self.failed += bool(result.violation)
        self.partitioned += bool(result.partition_probes)
        self.virtual_ms += result.virtual_ms
        self.cpu_ms += result.cpu_ms
        self.events += result.events
        self.marks.update(name for name, count in result.marks.items() if count)
        self.actions.update(name for name, count in result.actions.items() if count)
        self.outcomes.update(result.outcomes)

    @property
    def unmarked(self) -> tuple[str, ...]:
        """Return the reachable marks that no seed reached."""
        return tuple(sorted(name for name in MARKS if not self.marks[name] and name not in FORBIDDEN_MARKS))

    @property
    def undone(self) -> tuple[str, ...]:
        """Return the kinds of generated action that no seed applied."""
        return tuple(sorted(name for name in ACTIONS if not self.actions[name] and name not in SCRIPTED))

    def lines(self) -> Iterator[str]:
        """Yield the lines of the coverage report."""
        yield f"Connectivity was checked during a partition in {self.partitioned:,} of {self.seeds:,} runs"
        count = len(MARKS) - len(FORBIDDEN_MARKS)
        yield f"Marks: {count - len(self.unmarked)} of {count} reached"
        if self.unmarked:
            yield "  NEVER REACHED: " + ", ".join(self.unmarked)
        yield from _table("rarest marks, by number of seeds", _rows(self.marks)[:RARE])
        count = len(ACTIONS) - len(SCRIPTED)
        yield f"Actions: {count - len(self.undone)} of {count} kinds applied"
        if self.undone:
            yield "  NEVER APPLIED: " + ", ".join(self.undone)
        yield from _table("actions, by number of seeds", _rows(self.actions))
        yield "Outcomes:"
        yield from _table("answers", _rows(self.outcomes))

    @property
    def speed(self) -> float:
        """Return virtual seconds per second of CPU time."""
        return self.virtual_ms / self.cpu_ms if self.cpu_ms else 0.0


def _rows(counts: Counter[str]) -> list[tuple[int, str]]:
    """Return counts and names, the rarest first."""
    return sorted((count, name) for name, count in counts.items() if count)


def _table(title: str, rows: Iterable[tuple[int, str]]) -> Iterator[str]:
    cells = [f"{count:>9,}  {name}" for count, name in rows]
    if cells:
        yield f"  {title}:"
    for first in range(0, len(cells), COLUMNS):
        yield "".join(f"{cell:<{COLUMN_WIDTH}}" for cell in cells[first : first + COLUMNS]).rstrip()

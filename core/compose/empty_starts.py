"""Notices that a container has started on a path that had no files.

A database fills an empty directory within a second, and Docker does not report every start in advance: at a boot,
Docker 20.10 responds only once its containers run. So the agent remembers when it saw each path empty, and compares
that with the time of each start.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from core.compose.claimed_storage import is_path
from core.compose.claims import ClaimId, DataClaim
from core.containers.description import Description, Sighting
from core.ordered_set import OrderedSet


@dataclass(slots=True)
class _Gap:
    """A time during which a path had no files, on this host's wall clock."""

    since_ms: int
    until_ms: int | None = None
    """None while it lasts."""
    exists: bool = False
    claims: OrderedSet[ClaimId] = field(default_factory=OrderedSet)
    """Those that had data there."""

    def contains(self, at_ms: int) -> bool:
        return self.since_ms <= at_ms and (self.until_ms is None or at_ms <= self.until_ms)


class EmptyStarts:
    """The empty paths of this host's claims, and the starts on them that the claims have yet to record."""

    def __init__(self) -> None:
        self._gaps: dict[str, _Gap] = {}
        self.stand_ins: OrderedSet[str] = OrderedSet()
        """The paths that were empty under a running container, so that any files there may be that container's."""
        self.uncovered: OrderedSet[str] = OrderedSet()
        """The paths whose disk was retired, so that any files there were left in the bare mount point."""
        self.covered: OrderedSet[str] = OrderedSet()
        """The paths that have got a disk that was not known."""
        self._found_empty: dict[ClaimId, OrderedSet[str]] = {}

    def found_empty(self, claim: ClaimId) -> Collection[str]:
        """Return the paths in which a claim had data, and which a container has found empty."""
        return self._found_empty.get(claim, ())

    def sighted(self, sightings: Mapping[str, Sighting], now_ms: int) -> None:
        """Begin and end the gaps."""
        before, self._gaps = self._gaps, {}
        for path, sighting in sightings.items():
            if sighting.has_retired_disk:
                self.uncovered.add(path)
            elif sighting.has_new_disk:
                self.uncovered.discard(path)
                self.covered.add(path)
            gap = before.get(path)
            if not sighting.is_present and is_path(path):
                gap = gap if gap and gap.until_ms is None else _Gap(now_ms)
                gap.exists = sighting.exists
            elif gap and gap.until_ms is None:
                gap.until_ms = now_ms
            if gap:
                self._gaps[path] = gap

    def claimed(self, claim: DataClaim) -> None:
        """Record which of the paths that are empty now should have a claim's data."""
        used = frozenset(claim.used)
        for path in claim.storage:
            gap = self._gaps.get(path)
            if gap is None or gap.until_ms is not None:
                continue
            if path in used:
                gap.claims.add(claim.id)
            else:
                gap.claims.discard(claim.id)

    def running(self, container: Description, *, is_starting: bool) -> bool:
        """Look at a container that runs, or is starting at this moment. Return whether it has an empty path."""
        has_any = False
        for path in container.storage:
            gap = self._gaps.get(path)
            if gap is None:
                continue
            is_empty = gap.until_ms is None
            has_found_empty = is_empty if is_starting else gap.contains(container.started_ms)
            if has_found_empty:
                for claim in gap.claims:
                    self._found_empty.setdefault(claim, OrderedSet()).add(path)
            # Docker creates what a container mounts, so without a path, the container has one that was moved away.
            if has_found_empty or (is_empty and gap.exists):
                self.stand_ins.add(path)
                has_any = True
            if not is_empty and (has_found_empty or is_starting):
                del self._gaps[path]
        return has_any

    def recorded(self) -> None:
        """Forget the starts and the changes of disks, because the published claims now show them."""
        self.stand_ins.clear()
        self.uncovered.clear()
        self.covered.clear()
        self._found_empty.clear()

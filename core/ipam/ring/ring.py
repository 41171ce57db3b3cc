"""Computes the ring: the map of which host owns which part of the IP allocation range.

The range is first divided among the initial hosts (`core.ipam.ring.bootstrap`). Every later change of ownership is
published as a claim: a replicated record with an address range, its owner, and a rank that serves as a version number.
An address belongs to the owner named in the highest-ranked claim that covers it. The result does not depend on the
order in which claims arrive, so all hosts converge on the same map.

This module only reads claims; `core.ipam.ring.owned_ranges` writes them.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise
from operator import is_

from core.facts.index import FactIndex
from core.facts.keys import ring_prefix
from core.facts.types import NOBODY, RingClaim
from core.ipam.address_range import Universe
from core.ordered_set import OrderedSet
from core.types import ADDRESS_END, Address, PeerName
from crdt.intervals import IntervalMap
from crdt.layers import Layer, Layers

Rank = tuple[int, int, str]
"""Generation, epoch and owner: claims are compared by these."""
WrittenClaim = tuple[PeerName, RingClaim]
"""The writer of a claim, and the claim."""
ClaimPart = tuple[int, int, RingClaim]
"""A range, and the claim of one writer that is effective in it."""
RANK_MAX = 1 << 62
"""Claims with a higher generation or epoch are ignored: no honest host gets that far."""


@dataclass(frozen=True, slots=True)
class OwnedRange:
    """A range with one owner and one rank."""

    lo: Address
    hi: Address
    generation: int
    """Incremented only by takeovers."""
    epoch: int
    """Incremented by the owner."""
    owner: PeerName

    @property
    def rank(self) -> Rank:
        return (self.generation, self.epoch, self.owner)


@dataclass(frozen=True, slots=True)
class Conflict:
    """Two claims with equal generation and epoch that name different owners."""

    lo: Address
    hi: Address
    generation: int
    epoch: int
    owners: tuple[PeerName, PeerName]
    """Ascending; the second one wins."""


class RingView:
    """The owners in one ring, as known here. The view changes in place, and `version` with it.

    Each host's claims are replicated independently, so a later transfer of a range may arrive before an earlier one. A
    claim therefore holds both ends of its range, as a half-open interval. Weave Net's tokens hold only the start, so
    here the end of a token's range would depend on records that may not have arrived.
    """

    def __init__(
        self,
        division: Iterable[tuple[Address, Address, PeerName]],
        claims: Iterable[tuple[PeerName, RingClaim]] = (),
    ) -> None:
        """`division` is the initial one; `claims` are pairs of writer and claim."""
        self._layers: Layers[WrittenClaim | None] = Layers()
        self._claims_by_writer: dict[PeerName, tuple[RingClaim, ...]] = {}
        self._layers_by_writer: dict[PeerName, dict[ClaimPart, Layer[WrittenClaim | None]]] = {}
        self._cached_runs: tuple[OwnedRange, ...] | None = None
        self._cached_conflicts: tuple[Conflict, ...] | None = None
        self.version = 0
        """Incremented with every change."""
        for lo, hi, owner in division:
            self._layers.add(lo, hi, Layer((0, 0, owner), ("",), None))
        by_writer: dict[PeerName, list[RingClaim]] = {}
        for writer, claim in claims:
            by_writer.setdefault(writer, []).append(claim)
        for writer, written in by_writer.items():
            self.replace(writer, written)

    def replace(self, writer: PeerName, claims: Iterable[RingClaim]) -> None:
        """Replace all claims of a writer. O(its claims), and O(log of all claims) for each that has changed."""
        written = tuple(claims)
        before, old = self._claims_by_writer.get(writer, ()), self._layers_by_writer.get(writer, {})
        if len(written) == len(before) and all(map(is_, written, before, strict=True)):
            return
        layers = {part: old.get(part) or _layer(writer, part[2]) for part in _parts_of(written)}
        for part, layer in old.items():
            if part not in layers:
                self._layers.remove(part[0], part[1], layer)
        for part, layer in layers.items():
            if part not in old:
                self._layers.add(part[0], part[1], layer)
        if written:
            self._claims_by_writer[writer], self._layers_by_writer[writer] = written, layers
        else:
            del self._claims_by_writer[writer], self._layers_by_writer[writer]
        self._cached_runs = self._cached_conflicts = None
        self.version += 1

    @property
    def writers(self) -> tuple[PeerName, ...]:
        """All peers that have written a claim."""
        return tuple(self._claims_by_writer)

    @property
    def claims(self) -> tuple[tuple[PeerName, RingClaim], ...]:
        """All pairs of writer and claim, by writer. O(claims)."""
        return tuple(
            (writer, claim) for writer in sorted(self._claims_by_writer) for claim in self._claims_by_writer[writer]
        )

    @property
    def runs(self) -> tuple[OwnedRange, ...]:
        """All owned ranges, ascending and disjoint; they cover the universe. O(claims) when any has changed."""
        if self._cached_runs is None:
            self._cached_runs = self.between(Address(0), Address(ADDRESS_END))
        return self._cached_runs

    @property
    def conflicts(self) -> tuple[Conflict, ...]:
        """All conflicts that no higher claim has settled. O(claims log claims) when any claim has changed."""
        if self._cached_conflicts is None:
            self._cached_conflicts = self._find_conflicts()
        return self._cached_conflicts

    def owner_at(self, address: Address) -> PeerName | None:
        """Return the owner of an address; None outside the universe."""
        stack = self._layers.at(address)
        return PeerName(stack[0].rank[2]) if stack else None

    def claims_at(self, address: Address) -> tuple[tuple[PeerName, RingClaim], ...]:
        """Return pairs of writer and claim for an address, by writer; of each writer the claim that counts."""
        contents = (layer.content for layer in self._layers.at(address))
        return tuple(sorted((written for written in contents if written is not None), key=_writer))

    def between(self, lo: Address, hi: Address) -> tuple[OwnedRange, ...]:
        """Return the parts of runs that lie in `[lo, hi)`."""
        return tuple(_run(*part) for part in self._layers.between(lo, hi))

    def runs_of(self, peer: PeerName, lo: int = 0, hi: int = ADDRESS_END) -> tuple[OwnedRange, ...]:
        """Return the parts of a peer's runs that lie in `[lo, hi)`, ascending. O(what it owns there)."""
        return tuple(_run(*part) for part in self._layers.grouped(peer, lo, hi))

    def owned_by(self, peer: PeerName) -> tuple[tuple[Address, Address], ...]:
        """Return a peer's ranges, ascending; adjacent ones are merged."""
        ranges: list[tuple[Address, Address]] = []
        for run in self.runs_of(peer):
            if ranges and ranges[-1][1] == run.lo:
                ranges[-1] = (ranges[-1][0], run.hi)
            else:
                ranges.append((run.lo, run.hi))
        return tuple(ranges)

    def owners(self, lo: Address, hi: Address) -> tuple[PeerName, ...]:
        """Return all peers that own anything in `[lo, hi)`, ascending. O(owners log)."""
        owners = (owner for owner in self._layers.groups() if owner != NOBODY)
        return tuple(sorted(PeerName(owner) for owner in owners if any(self._layers.grouped(owner, lo, hi))))

    def shares(self, lo: int = 0, hi: int = ADDRESS_END) -> dict[PeerName, int]:
        """Return how many addresses in `[lo, hi)` each peer owns, by name. O(owners log) for the whole universe."""
        if (lo, hi) == (0, ADDRESS_END):
            counts = self._layers.shares()
        else:
            counts = {}
            for run in self.between(Address(lo), Address(hi)):
                counts[run.owner] = counts.get(run.owner, 0) + run.hi - run.lo
        return {PeerName(peer): counts[peer] for peer in sorted(counts)}

    def free_hint(self, peer: PeerName, lo: Address, hi: Address) -> int:
        """Estimate how many addresses of a peer are free in `[lo, hi)`; 0 when its hints show that it is full.

        Ranges for which the owner has written no claim count as free.
        """
        total = 0
        for run in self.runs_of(peer, lo, hi):
            total += run.hi - run.lo
            for claim in self._claims_by_writer.get(peer, ()):
                overlap = min(run.hi, claim.hi) - max(run.lo, claim.lo)
                if overlap > 0 and claim.owner == peer:
                    total -= overlap - (min(overlap, 1 << min(claim.free, 128)) if claim.free >= 0 else 0)
        return max(total, 0)

    def _find_conflicts(self) -> tuple[Conflict, ...]:
        groups: dict[tuple[int, int], list[RingClaim]] = {}
        for _, claim in self.claims:
            if claim.owner == NOBODY:
                continue
            groups.setdefault((claim.generation, claim.epoch), []).append(claim)
        conflicts: OrderedSet[Conflict] = OrderedSet()
        for level in sorted(groups):
            active: list[RingClaim] = []
            for claim in sorted(groups[level], key=_claim_order):
                active = [other for other in active if other.hi > claim.lo]
                for other in active:
                    if other.owner != claim.owner:
                        conflicts.update(self._unresolved(level, claim, other))
                active.append(claim)
        return tuple(conflicts)

    def _unresolved(self, level: tuple[int, int], one: RingClaim, other: RingClaim) -> OrderedSet[Conflict]:
        """Return the parts of a conflict that no higher claim has settled."""
        first, second = sorted((PeerName(one.owner), PeerName(other.owner)))
        parts: OrderedSet[Conflict] = OrderedSet()
        for lo, hi, rank in self._layers.between(max(one.lo, other.lo), min(one.hi, other.hi)):
            if rank[:2] == level:
                parts.add(Conflict(Address(lo), Address(hi), level[0], level[1], (first, second)))
        return parts


class Ring:
    """One ring, and the view of it that follows the claims."""

    def __init__(
        self,
        facts: FactIndex,
        ring_id: str,
        universe: Universe,
        division: tuple[tuple[Address, Address, PeerName], ...],
    ) -> None:
        self.ring_id = ring_id
        self.universe = universe
        owners = dict.fromkeys(owner for _, _, owner in division)
        self.sole_founder = next(iter(owners)) if len(owners) == 1 else None
        """The host that initially owned the whole range; None if it was divided among several."""
        self._facts = facts
        self._division = division
        self._prefix = ring_prefix(ring_id)
        self._changed_writers = facts.watch(RingClaim)
        self._version: tuple[int, ...] | None = None
        self._was_complete = False
        self._view = RingView(division)

    def view(self) -> RingView:
        """Return the present owners. O(1) when no claim has changed, else O(claims of the writers that changed one)."""
        facts = self._facts
        version = facts.version(RingClaim)
        if version != self._version:
            is_complete = facts.are_claims_complete
            if is_complete and self._was_complete:
                for writer in self._changed_writers:
                    self._view.replace(
                        writer, (claim for key, claim in facts.of(writer, RingClaim) if self._is_ours(key, claim))
                    )
            else:
                self._read_all()
            self._changed_writers.clear()
            self._version, self._was_complete = version, is_complete
        return self._view

    def on(self, facts: FactIndex) -> Ring:
        """Return the same ring as it looks in another fact index."""
        return Ring(facts, self.ring_id, self.universe, self._division)

    def _read_all(self) -> None:
        by_writer: dict[PeerName, list[RingClaim]] = {writer: [] for writer in self._view.writers}
        for writer, key, claim in self._facts.all(RingClaim):
            if self._is_ours(key, claim):
                by_writer.setdefault(writer, []).append(claim)
        for writer, claims in by_writer.items():
            self._view.replace(writer, claims)

    def _is_ours(self, key: str, claim: RingClaim) -> bool:
        return key.startswith(self._prefix) and is_valid_claim(claim, self.universe)


def is_valid_claim(claim: RingClaim, universe: Universe) -> bool:
    """Return whether a claim is valid for this universe. Invalid claims are ignored."""
    return (
        universe.within(claim.lo, claim.hi)
        and 0 <= claim.generation < RANK_MAX
        and 0 <= claim.epoch < RANK_MAX
        and bool(claim.owner)
    )


def rank_of(claim: RingClaim) -> Rank:
    """Return the rank by which a claim is compared with others.

    Its fields are compared in order:
    1. The generation, a counter that only a takeover (`weave rmpeer`) increments. It is 0 in the initial division.
    2. The epoch, a counter that the current owner raises, for example to grant the range to another host. It is also 0
       in the initial division.
    3. The owner's peer name, where the higher name wins. The name decides only after two concurrent takeovers have
       written the same generation and epoch. The status reports that as a conflict.
    """
    return (claim.generation, claim.epoch, claim.owner)


def _run(lo: int, hi: int, rank: Rank) -> OwnedRange:
    return OwnedRange(Address(lo), Address(hi), rank[0], rank[1], PeerName(rank[2]))


def _claim_order(claim: RingClaim) -> tuple[int, int, str]:
    return (claim.lo, claim.hi, claim.owner)


def _parts_of(claims: tuple[RingClaim, ...]) -> list[ClaimPart]:
    """Return the disjoint ranges in which each claim of one writer is effective.

    A well-behaved writer's claims are already disjoint. A malicious writer's could all overlap, and each would add a
    layer.
    """
    parts: list[ClaimPart] = sorted(((claim.lo, claim.hi, claim) for claim in claims), key=_bounds)
    if all(one[1] <= other[0] for one, other in pairwise(parts)):
        return parts
    levels: IntervalMap[tuple[Rank, int]] = IntervalMap()
    for number, (lo, hi, claim) in enumerate(parts):
        levels.assign(lo, hi, (rank_of(claim), -number))
    return [(lo, hi, parts[-number][2]) for lo, hi, (_, number) in levels.items()]


def _bounds(part: ClaimPart) -> tuple[int, int]:
    return part[:2]


def _layer(writer: PeerName, claim: RingClaim) -> Layer[WrittenClaim | None]:
    order = (writer, claim.lo, claim.hi, claim.free, claim.why, claim.at_ms)
    return Layer(rank_of(claim), order, (writer, claim))


def _writer(written: WrittenClaim) -> PeerName:
    return written[0]

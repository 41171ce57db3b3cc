"""Defines a claim, which says on which host the data of a Compose service was last used, and which claims count.

Containers, placements and hosts all vanish while their data still matters, so a claim outlives them:

    weave compose-up ─▶ the host's file ─▶ claim_upkeep.py ─▶ a fact ─▶ claim_facts.py ─▶ the command, the views

A claim ends only those that it names, which its host had seen when it took the service. No counter or clock decides
between the others, because replicas and unrelated projects of one name each have their own data.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from core.facts.compose_records import DataClaimRecord
from core.formats.numbers import whole_number
from core.types import PeerName

GENERATION_MAX = 2**48
REPLACED_MAX = 16
"""The claims that one claim names. Hosts delete replaced claims, so the oldest entries are rarely needed."""
ClaimId = tuple[str, str, PeerName]
"""The project, the service, and the host that has the data."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DataClaim(DataClaimRecord):
    """A record with the parts of its key."""

    project: str
    service: str
    peer: PeerName

    @property
    def id(self) -> ClaimId:
        """What all versions and copies of the claim have in common."""
        return self.project, self.service, self.peer

    @property
    def rank(self) -> tuple[int, int, bool]:
        """Orders the versions of one claim."""
        return self.generation, self.revision, self.has_data

    @property
    def is_given_away(self) -> bool:
        """Whether its host has since placed the service elsewhere."""
        return bool(self.placed_on) and self.host not in self.placed_on

    @property
    def former_names(self) -> list[str]:
        """The names that its service has had."""
        return [service for service, _, _ in _replaced_by(self) if service != self.service]

    def has_replica_on(self, host: str) -> bool:
        """Return whether the user has placed the service on another host too, with data of its own."""
        return host != self.host and host in self.placed_on and self.host in self.placed_on

    def shares_a_host(self, named: Collection[str]) -> bool:
        """Return whether a placement is of the same project, given its hosts. A host has only one project of a name."""
        return any(host in named for host in (self.host, *self.named))

    def ends(self, other: DataClaim) -> bool:
        """Return whether this claim replaces another of the same project."""
        if _was_handed_to_an_implied_claim(self, other):
            return False
        if _was_handed_to_an_implied_claim(other, self):
            return True
        return any(
            (service, peer) == (other.service, other.peer) and generation >= other.generation
            for service, peer, generation in _replaced_by(self)
        )


def newest(claims: Iterable[DataClaim]) -> list[DataClaim]:
    """Return the newest version of each claim, by project, service and peer."""
    by_id = {claim.id: claim for claim in sorted(claims, key=lambda claim: (claim.id, claim.rank))}
    return list(by_id.values())


def standing(claims: Sequence[DataClaim]) -> list[DataClaim]:
    """Return those of one project's newest claims that were neither replaced nor ended. They may have no data."""
    # A thousand hosts may each have a project of one name, and few of those claims replace any.
    replacers = [claim for claim in claims if claim.replaces or claim.is_given_away]
    return [
        claim
        for claim in claims
        if not claim.is_ended and not is_replaced(claim, claims if claim.is_given_away else replacers)
    ]


def in_force(claims: Sequence[DataClaim]) -> list[DataClaim]:
    """Return those of one project's newest claims that keep other hosts from starting the service."""
    return [claim for claim in standing(claims) if claim.has_data]


def is_replaced(claim: DataClaim, claims: Iterable[DataClaim]) -> bool:
    """Return whether any claim of the same project replaces this one."""
    return any(other.id != claim.id and other.ends(claim) for other in claims)


def next_generation(claims: Sequence[DataClaim]) -> int:
    """Return a generation that none of a project's claims has, or replaces."""
    replaced = (generation for claim in claims for _, _, generation in _replaced_by(claim))
    highest = max((0, *replaced, *(claim.generation for claim in claims)))
    return min(highest + 1, GENERATION_MAX)


def replacing(replaced: Sequence[DataClaim], inherited: Sequence[DataClaim] = ()) -> tuple[str, ...]:
    """Return the `replaces` of a claim that ends some claims, and all that those or the `inherited` ones have ended."""
    direct = [(claim.service, str(claim.peer), claim.generation) for claim in replaced]
    indirect = [entry for claim in (*replaced, *inherited) for entry in _replaced_by(claim)]
    generations: dict[tuple[str, str], int] = {}
    for service, peer, generation in (*direct, *indirect):
        generations[service, peer] = max(generation, generations.get((service, peer), 0))
    entries = [f"{service} {peer} {generation}" for (service, peer), generation in generations.items()]
    return tuple(entries[: max(REPLACED_MAX, len(direct))])


def _replaced_by(claim: DataClaim) -> Iterator[tuple[str, str, int]]:
    for entry in claim.replaces:
        service, _, rest = entry.partition(" ")
        peer, _, number = rest.partition(" ")
        if (generation := whole_number(number, 0, GENERATION_MAX)) is not None:
            yield service, peer, generation


def _was_handed_to_an_implied_claim(giver: DataClaim, taker: DataClaim) -> bool:
    """A claim that a placement implies names no others, so the two placements must show the move."""
    if taker.generation or giver.service != taker.service:
        return False
    return giver.is_given_away and taker.host in giver.placed_on and taker.host in taker.placed_on

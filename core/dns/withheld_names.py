"""Decides whose names would lead a Compose project to the wrong data. `core.dns.zone` calls it.

A service that another host has taken may still run, until its own host learns of that. And two projects of one name,
such as staging and production, share their networks, although their placements share no host.
"""

from typing import NamedTuple

from core.compose.claim_facts import claims_by_project, named_in
from core.compose.claims import standing
from core.compose.declared import project_records
from core.compose.start_rule import successors
from core.context import Context
from core.facts.derived import Memo
from core.facts.types import DataClaimRecord, ProjectRecord
from core.types import PeerName


class Withheld(NamedTuple):
    """The names of a project's containers on one host: those of a service, or those on a network."""

    peer: PeerName
    project: str
    service: str = ""
    network: str = ""


class WithheldNames:
    """The containers that this host does not resolve."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._current = Memo(context.facts, self._read)
        self._withheld: frozenset[Withheld] = frozenset()

    def __bool__(self) -> bool:
        return bool(self._withheld)

    def includes(self, peer: PeerName, project: str, service: str, network: str) -> bool:
        """Return whether a container is withheld, given its named network, if any."""
        entries = Withheld(peer, project, service=service), Withheld(peer, project, network=network)
        return any(entry in self._withheld for entry in entries)

    def refresh(self) -> list[PeerName]:
        """Process changed facts; return the hosts for which an answer has changed."""
        before, self._withheld = self._withheld, self._current()
        return [] if before is self._withheld else sorted({it.peer for it in sorted(before ^ self._withheld)})

    def _read(self) -> frozenset[Withheld]:
        facts = self._context.facts
        if not facts.has(ProjectRecord) and not facts.has(DataClaimRecord):
            return frozenset()
        return frozenset((*self._abandoned(), *self._unrelated()))

    def _abandoned(self) -> list[Withheld]:
        withheld: list[Withheld] = []
        for project, claims in claims_by_project(self._context.facts).items():
            standing_ids = frozenset(claim.id for claim in standing(claims))
            former = (claim for claim in claims if claim.id not in standing_ids)
            withheld += (Withheld(it.peer, project, service=it.service) for it in former if successors(it, claims))
        return withheld

    def _unrelated(self) -> list[Withheld]:
        facts, withheld = self._context.facts, list[Withheld]()
        for project, records in project_records(facts, frozenset(facts.peers())).items():
            own = records.get(self._context.me)
            if own is None or not own.placement:
                continue
            ours = frozenset((own.host, *named_in(own)))
            for peer, record in records.items():
                if record.placement and ours.isdisjoint((record.host, *named_in(record))):
                    withheld += (Withheld(peer, project, network=network) for network in own.networks)
        return withheld

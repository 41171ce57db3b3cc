"""Compares a placement with the claims to data (`core.compose.claims`), and derives this host's. It performs no I/O.

A service may start here if no claim is in force, or if this host's stands and its storage is intact.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from adapters.tools.compose.data import Kind, Storage
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.stored import Applied
from adapters.tools.compose.whereabouts import Whereabouts
from core.compose.claimed_storage import is_path
from core.compose.claims import DataClaim, next_generation, replacing
from core.containers.description import ClaimedService


class Taking:
    """This host's taking or keeping of one service with data."""

    def __init__(self, evidence: Whereabouts, hosts: Collection[str], named: Collection[str], situation: Situation):
        """`hosts` are those of the service, and `named` all hosts of the new placement."""
        self._evidence, self._hosts, self._named, self._situation = evidence, hosts, named, situation
        self._connected = [host.name for host in situation.hosts if host.is_connected]
        self._own = [claim for claim in evidence.claims if claim.peer == situation.my_peer]
        self._others = [claim for claim in evidence.claims if claim.peer != situation.my_peer]

    def rivals(self) -> list[DataClaim]:
        """Return the other hosts' claims to the data that the service would start without."""
        in_force = (claim for claim in self._others if claim.has_data)
        return list(filter(self._disputes if self._own else self._precedes, in_force))

    def may_be_unrelated(self) -> bool:
        """Return whether the rivals may belong to another project of the same name."""
        return bool(self.rivals()) and not any(map(self._shares_a_host, self.rivals()))

    def lost_storage(self) -> list[str]:
        """Return the volumes and paths that the service has used on this host, and that are gone."""
        return list(dict.fromkeys(identity for claim in self._own for identity in self._lost_of(claim)))

    def is_undecided(self) -> bool:
        """Return whether the agent has yet to see a change of the storage, which may turn out to be deliberate."""
        is_here = {storage.identity: storage.is_here for storage in self._named_storage()}
        return any(
            is_here[identity] == (identity in claim.missing)
            for claim in self._own
            for identity in claim.used
            if identity in is_here and identity not in claim.lost and not self._is_unmodified_file(identity)
        )

    def claimed(self, storage: Sequence[str]) -> ClaimedService:
        """Return what the host's file claims once the placement is accepted, given the identities of the storage."""
        situation, service = self._situation, self._evidence.service
        replaced = [*self._superseded(), *(claim for claim in self._own if claim.service != service)]
        before = next((it for it in situation.claimed if it.service == service), None)
        if before is not None and not replaced and self._is_current(before, storage):
            return before
        earlier = [claim for claim in situation.claims if (claim.service, claim.peer) == (service, situation.my_peer)]
        # The agent cannot see every path, and a forced move must hold until the backup is restored.
        has_data = any(map(is_path, storage)) or any(claim.has_data for claim in (*self._own, *replaced))
        return ClaimedService(
            service=service,
            peer=situation.my_peer,
            generation=next_generation(situation.claims),
            replaces=replacing(replaced, earlier),
            has_data=has_data or any(it.is_here for it in self._evidence.storage),
            storage=tuple(storage),
        )

    def _precedes(self, claim: DataClaim) -> bool:
        """Judge another host's claim on a host that has none."""
        evidence, me = self._evidence, self._situation.me
        if claim.host in self._hosts and claim.has_replica_on(me):
            return False
        is_conversion = me in evidence.running and self._situation.applied is None
        return not (is_conversion and self._is_unrelated(claim))

    def _disputes(self, claim: DataClaim) -> bool:
        """Both claims stand after runs that did not see each other, or after a move that only the placements show."""
        evidence = self._evidence
        if claim.host in self._hosts or self._is_dropped(claim) or not self._shares_a_host(claim):
            return False
        if not any(own.has_data for own in self._own):
            return True
        is_known = any(claim.host in own.named for own in self._own)
        is_settled = is_known and self._situation.me in evidence.running
        return claim.host in self._connected and not claim.is_given_away and not is_settled

    def _superseded(self) -> Iterator[DataClaim]:
        """Yield the other hosts' claims that this one replaces."""
        rivals = self.rivals()
        for claim in (claim for claim in self._others if claim.host not in self._hosts):
            if not self._own:
                is_superseded = not (claim.has_data and self._is_unrelated(claim))
            else:
                is_given_up = claim in rivals or self._is_dropped(claim) or bool(self.lost_storage())
                is_superseded = is_given_up and self._shares_a_host(claim)
            if is_superseded:
                yield claim

    def _is_dropped(self, claim: DataClaim) -> bool:
        """Return whether a claim is that of a former replica, or of a host that an earlier run has overruled."""
        evidence = self._evidence
        is_replica = {claim.host, self._situation.me} <= evidence.placed
        return is_replica or (claim.host in evidence.overruled and not claim.generation)

    def _is_unrelated(self, claim: DataClaim) -> bool:
        return claim.host in self._connected and not self._shares_a_host(claim)

    def _shares_a_host(self, claim: DataClaim) -> bool:
        """A host has only one project of a name, so two placements that name the same host are of the same project."""
        return any(host in self._named for host in (claim.host, *claim.named))

    def _is_current(self, before: ClaimedService, storage: Sequence[str]) -> bool:
        is_standing = any((it.peer, it.generation) == (before.peer, before.generation) for it in self._own)
        has_doubts = any(claim.missing for claim in self._own) or bool(self.lost_storage())
        return is_standing and before.storage == tuple(storage) and not has_doubts

    def _lost_of(self, claim: DataClaim) -> list[str]:
        evidence, storage = self._evidence, self._named_storage()
        absent = [it.identity for it in storage if not it.is_here and not self._is_unmodified_file(it.identity)]
        gone = [identity for identity in claim.used if identity in claim.missing or identity in absent]
        mounted = [it.identity for it in storage]
        # An edited mount is the user's choice, and a directory may have been moved with its data.
        gets_empty_storage = any(identity not in claim.storage for identity in absent)
        if gone := [identity for identity in gone if identity in mounted or gets_empty_storage]:
            return gone
        # The agent has not watched the storage, or this is another checkout on a reinstalled host.
        is_reinstalled = self._situation.applied is None and self._situation.me not in evidence.with_container
        return absent if claim.has_data and is_reinstalled and len(absent) == len(storage) else []

    def _named_storage(self) -> list[Storage]:
        """`docker compose down` detaches anonymous volumes, so their absence is no loss."""
        return [storage for storage in self._evidence.storage if storage.kind is not Kind.ANONYMOUS]

    def _is_unmodified_file(self, identity: str) -> bool:
        """Such a file is not `is_here`, although it exists. A missing one counts as a directory."""
        return any(it.identity == identity and it.kind is Kind.FILE and not it.is_here for it in self._evidence.storage)


def takings(
    found: Sequence[Whereabouts], applied: Applied, named: Collection[str], situation: Situation
) -> dict[str, Taking]:
    """Return a taking for each service with data that a placement has on this host."""
    here = (evidence for evidence in found if evidence.service in applied.here)
    return {it.service: Taking(it, applied.placement[it.service], named, situation) for it in here}

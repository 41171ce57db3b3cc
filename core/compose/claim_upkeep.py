"""Maintains the claims (`core.compose.claims`) in this host's stream: its own, and its copies of other hosts'.

An own claim follows the host's file, and what the agent sees of the storage. Each change starts from the newest version
in any stream, because the file and the journal may come from a backup, or be lost. A claim ends only if the file
vanishes under a journal that has known it, so a reset, a reinstallation and an agent without Docker all keep it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from core.compose import claimed_storage
from core.compose.claim_copies import KEPT_MAX, is_needed, is_spare
from core.compose.claim_facts import (
    Held,
    change_for,
    claims_in,
    held_by_project,
    hosts_of,
    implied_claims,
    is_publishable,
    named_in,
)
from core.compose.claims import (
    GENERATION_MAX,
    ClaimId,
    DataClaim,
    is_replaced,
    newest,
    next_generation,
    replacing,
    standing,
)
from core.containers.description import ANONYMOUS, STOPPED, UNKNOWN, ClaimedService, Sighting
from core.containers.tracker import Tracker
from core.context import Context
from core.events import ProjectsDeclared
from core.facts.derived import Memo
from core.facts.keys import data_key
from core.facts.priorities import Priority
from core.facts.types import DataClaimRecord, ProjectRecord, gone
from core.log_level import LogLevel
from core.persistence.previous_incarnations import has_recovered
from crdt.fact import size_of


class ClaimUpkeep:
    """Writes and deletes this host's `DataClaimRecord`s."""

    def __init__(self, context: Context, tracker: Tracker) -> None:
        self._context = context
        self._tracker = tracker
        self._held = Memo(context.facts, lambda: held_by_project(context.facts))
        self._records: Mapping[str, ProjectRecord] = {}
        """The declaration of each project that has a file here."""
        self._awaits_files = bool(context.facts.of(context.me, ProjectRecord))
        self._claimed: dict[tuple[str, str], ClaimedService] = {}
        """What those files claim, by project and service."""
        self._sightings: dict[str, Sighting] | None = None
        """None while Docker is not watched."""
        self._running: dict[str, tuple[str, str]] = {}
        """The project and the service of each running container, by its ID."""
        self._with_storage: dict[ClaimId, list[str]] = {}
        """The containers of each watched claim that have been running since none of its storage was missing."""
        self._adopted_at_start = context.facts.adopted(context.me)
        self._inputs: object = None
        """The claims and the reachable hosts at the last pass; None if another pass is due."""
        self.unpublished: list[str] = []
        """The projects with a claim that does not fit."""

    def declared(self, event: ProjectsDeclared, records: Mapping[str, ProjectRecord]) -> None:
        """Take the contents of the files, and the state of the storage."""
        self._records = dict(records)
        self._claimed = {(item.project, it.service): it for item in event.projects for it in item.claims}
        self._sightings = None if event.storage is None else {it.source: it for it in event.storage}
        if event.storage is None:
            self._with_storage.clear()
        self._awaits_files, self._inputs = False, None

    def facts_changed(self) -> None:
        """Bring the stream up to date. O(changed containers) unless a claim or a Compose service has changed."""
        context = self._context
        self._follow_containers()
        is_idle = not self._records and not context.facts.has(DataClaimRecord)
        if is_idle or self._awaits_files or not has_recovered(context):
            return
        inputs = (self._held(), context.network.reached)
        if inputs != self._inputs:
            self._inputs = inputs
            self._reconcile(inputs[0])

    def _follow_containers(self) -> None:
        for ident in self._tracker.changed:
            container = self._tracker.containers.get(ident)
            description = container and container.description
            before = self._running.pop(ident, None)
            if description and description.service and description.state not in (STOPPED, UNKNOWN):
                self._running[ident] = description.project, description.service
            if self._running.get(ident) != before:
                self._inputs = None

    def _reconcile(self, held: Mapping[str, Sequence[Held]]) -> None:
        context = self._context
        records = context.facts.of(context.me, DataClaimRecord)
        published = {claim.id: claim for key, body in records for claim in claims_in(context.me, key, body)}
        placed, kept = list[DataClaim](), list[DataClaim]()
        for project in dict.fromkeys((*self._records, *held)):
            of_project = held.get(project, ())
            for claim in self._own_claims(project, of_project, published):
                if claim.host in claim.placed_on and project in self._records:
                    placed.append(claim)
                elif is_needed(claim, of_project):
                    kept.append(claim)
        for copy in (claim for claim in published.values() if claim.peer != context.me):
            of_project = held[copy.project]
            if is_needed(copy, of_project) and not is_spare(copy, of_project, context.network.reached):
                kept.append(copy)
        kept.sort(key=lambda claim: -claim.at_ms)
        for claim in (claim for claim in kept[KEPT_MAX:] if claim.id in published):
            context.log(
                LogLevel.WARNING,
                f"forgetting that the data of {claim.service} of the Compose project {claim.project} was last used on "
                f"{claim.host}, because this host keeps only the newest {KEPT_MAX} claims without a placement",
            )
        self._write({claim.id: claim for claim in (*placed, *kept[:KEPT_MAX])}, published)

    def _write(self, wanted: Mapping[ClaimId, DataClaim], published: Mapping[ClaimId, DataClaim]) -> None:
        context = self._context
        for claim_id in (claim_id for claim_id in published if claim_id not in wanted):
            context.write(gone(data_key(*claim_id), DataClaimRecord))
        self._with_storage = {claim_id: it for claim_id, it in self._with_storage.items() if claim_id in wanted}
        self.unpublished = []
        for claim in (claim for claim in wanted.values() if published.get(claim.id) != claim):
            room = context.room if claim.id in published else context.room_for(Priority.PROJECT)
            if is_publishable(claim) and size_of(change_for(claim)) <= room:
                context.write(change_for(claim))
            else:
                self.unpublished.append(claim.project)

    def _own_claims(
        self, project: str, held: Sequence[Held], published: Mapping[ClaimId, DataClaim]
    ) -> Iterator[DataClaim]:
        """Yield the next version of each of this host's claims in a project."""
        context, record = self._context, self._records.get(project)
        if record is None and all(it.claim.peer != context.me for it in held):
            return
        known = newest(it.claim for it in held)
        before = {claim.service: claim for claim in known if claim.peer == context.me}
        implied = {claim.service: claim for claim in implied_claims(context.me, project, record)} if record else {}
        for service in dict.fromkeys((*implied, *before)):
            previous = before.get(service)
            if service in implied:
                claim = self._placed_here(implied[service], previous, known)
            elif record is not None:
                claim = self._not_placed_here(before[service], record)
            else:
                claim = self._without_file(before[service], published)
            if claim is not None:
                yield self._revised(self._observed(claim), previous)

    def _placed_here(
        self, implied: DataClaim, previous: DataClaim | None, known: Sequence[DataClaim]
    ) -> DataClaim | None:
        """Return the claim to a service that the file places here; None if the file is another peer's, and outdated."""
        me = self._context.me
        claimed = self._claimed.get((implied.project, implied.service)) or ClaimedService(implied.service)
        # After a rejoin under a new peer name, or a restore on another machine, the file is that of another peer.
        former_self = next(
            (it for it in known if it.service == implied.service and it.peer == claimed.peer != me), None
        )
        if previous is not None and previous.generation >= claimed.generation:
            claim = previous
        elif former_self is not None and is_replaced(former_self, known):
            return None
        elif former_self is not None and former_self.generation >= claimed.generation:
            claim = replace(former_self, peer=me)
        elif claimed.generation:
            claim = replace(
                implied,
                generation=claimed.generation,
                replaces=claimed.replaces,
                has_data=claimed.has_data,
                storage=claimed.storage,
            )
        else:
            claim = implied
        claim = replace(
            claim,
            host=implied.host,
            placed_on=implied.placed_on,
            named=implied.named,
            is_ended=False,
            incarnation=self._context.facts.me.incarnation,
        )
        if not claimed.generation:
            claim = self._placed_by_older_version(claim, claimed, has_started=implied.has_data)
        if former_self is not None and self._succeeds(claim, former_self):
            claim = replace(claim, replaces=replacing([former_self], [claim]))
        if self._containers_of(claim) and _was_replaced_in_vain(claim, known):
            claim = replace(claim, generation=next_generation(known))
        return claim

    def _placed_by_older_version(self, claim: DataClaim, claimed: ClaimedService, *, has_started: bool) -> DataClaim:
        """Such a run leaves the generation as it is, although it may change the storage."""
        if not claim.storage:
            claim = replace(claim, has_data=claim.has_data or has_started)
        if self._sightings is None or not claimed.storage:
            return claim
        is_first = not claim.storage
        if is_first and not self._is_sighted(replace(claim, storage=claimed.storage)):
            return claim
        claim = claimed_storage.with_storage(claim, claimed.storage)
        if not is_first:
            return claim
        is_restored = self._context.facts.adopted(self._context.me) != self._adopted_at_start
        is_restored |= claimed.peer not in ("", self._context.me)
        return claimed_storage.first_seen(claim, self._sightings, is_restored=is_restored)

    def _succeeds(self, claim: DataClaim, former_self: DataClaim) -> bool:
        """Return whether this host has the storage of the peer that wrote its file, and is no clone of it."""
        if self._context.network.reachable(former_self.peer) or claim.ends(former_self):
            return False
        seen = claimed_storage.sighted(claim, self._sightings or {})
        kept = [identity for identity, sighting in seen.items() if sighting.is_present and not sighting.is_new]
        named = (identity for identity in claim.used if not identity.startswith(ANONYMOUS))
        return bool(kept) and not claim.missing and all(identity in kept for identity in named)

    def _not_placed_here(self, claim: DataClaim, record: ProjectRecord) -> DataClaim:
        """The data stays when its service leaves this host or the Compose file, and while the file is damaged."""
        claim = replace(claim, incarnation=self._context.facts.me.incarnation)
        if not record.placement:
            return claim
        placed_on = hosts_of(claim.service, record)
        if record.host in placed_on:
            # Its mounts have become read-only, or a network file system.
            return replace(claim, placed_on=(), is_ended=True)
        return replace(claim, host=record.host, placed_on=placed_on, named=named_in(record))

    def _without_file(self, claim: DataClaim, published: Mapping[ClaimId, DataClaim]) -> DataClaim:
        own = published.get(claim.id)
        if own is None or own.incarnation != self._context.facts.me.incarnation:
            # This journal has never known the file, whatever number the copy of a peer has.
            return replace(claim, incarnation=0)
        return claim if self._sightings is None else replace(claim, is_ended=True)

    def _observed(self, claim: DataClaim) -> DataClaim:
        if self._sightings is None or claim.is_ended or not self._is_sighted(claim):
            return claim
        if claim.id not in self._with_storage:
            claim = claimed_storage.resumed(claim, self._sightings)
        running = self._containers_of(claim)
        with_storage = [ident for ident in self._with_storage.get(claim.id, ()) if ident in running]
        in_use = claim.storage if running else self._storage_in_use()
        has_started = len(running) > len(with_storage)
        claim = claimed_storage.observed(claim, self._sightings, in_use=in_use, has_started=has_started)
        self._with_storage[claim.id] = with_storage if claim.missing else running
        return claim

    def _storage_in_use(self) -> tuple[str, ...]:
        """Return the storage of all running services. Several may share a directory, such as a queue of files."""
        claims = (self._claimed[service] for service in self._running.values() if service in self._claimed)
        return tuple(identity for claimed in claims for identity in claimed.storage)

    def _is_sighted(self, claim: DataClaim) -> bool:
        """Return whether the state of all storage is known, apart from anonymous volumes, which may be detached."""
        seen = claimed_storage.sighted(claim, self._sightings or {})
        return all(identity in seen or identity.startswith(ANONYMOUS) for identity in claim.storage)

    def _containers_of(self, claim: DataClaim) -> list[str]:
        return [ident for ident, service in self._running.items() if service == (claim.project, claim.service)]

    def _revised(self, claim: DataClaim, previous: DataClaim | None) -> DataClaim:
        if claim == previous:
            return claim
        revision = min(previous.revision + 1, GENERATION_MAX) if previous else 1
        return replace(claim, revision=revision, at_ms=self._context.at.wall_ms)


def _was_replaced_in_vain(claim: DataClaim, known: Sequence[DataClaim]) -> bool:
    """Return whether the project was removed again on every host that has taken a service from this one."""
    replacers = [other for other in known if other.id != claim.id and other.ends(claim)]
    is_taken = any(other.service == claim.service for other in standing(known))
    return bool(replacers) and all(other.is_ended for other in replacers) and not is_taken

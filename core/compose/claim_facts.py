"""Reads the claims to data (`core.compose.claims`) from the facts, including those of departed hosts."""

from collections.abc import Iterator
from dataclasses import fields, replace
from typing import NamedTuple

from core.compose.claims import GENERATION_MAX, DataClaim, in_force, newest
from core.compose.declared import placed_pairs
from core.compose.newest_placement import hosts_in
from core.facts.index import FactIndex
from core.facts.keys import data_key, read_data_key, read_project_key
from core.facts.old_records import implies_claims, placement_since_claims
from core.facts.types import Body, DataClaimRecord, ProjectRecord, put
from core.types import PeerName
from crdt.fact import FACT_BODY_SIZE_MAX, KEY_SIZE_MAX, Change

FIELDS = tuple(field.name for field in fields(DataClaimRecord))


class Held(NamedTuple):
    """A claim in one host's stream."""

    writer: PeerName
    claim: DataClaim


def claims_in_force(facts: FactIndex) -> list[DataClaim]:
    """Return where the data of each service was last used, by project and service. O(claims)."""
    return [claim for claims in claims_by_project(facts).values() for claim in in_force(claims)]


def claims_by_project(facts: FactIndex) -> dict[str, list[DataClaim]]:
    """Return the newest version of every claim, including those that were replaced or have ended."""
    held = held_by_project(facts)
    return {project: newest(it.claim for it in held[project]) for project in sorted(held)}


def held_by_project(facts: FactIndex) -> dict[str, list[Held]]:
    """Return every version and copy of the claims."""
    records: list[tuple[PeerName, str, Body]] = [*facts.all(ProjectRecord), *facts.all(DataClaimRecord)]
    by_project: dict[str, list[Held]] = {}
    for writer, key, body in records:
        for claim in claims_in(writer, key, body):
            by_project.setdefault(claim.project, []).append(Held(writer, _as_placed(claim, facts)))
    return by_project


def claims_in(writer: PeerName, key: str, body: Body | None) -> Iterator[DataClaim]:
    """Yield the claims in a fact. A placement may imply one for each of its own services."""
    if isinstance(body, DataClaimRecord):
        project, service, peer = read_data_key(key)
        is_in_range = all(0 <= number <= GENERATION_MAX for number in (body.generation, body.revision))
        if project and service and peer and is_in_range:
            yield DataClaim(
                project=project, service=service, peer=peer, **{name: getattr(body, name) for name in FIELDS}
            )
    elif isinstance(body, ProjectRecord) and implies_claims(body):
        yield from implied_claims(writer, read_project_key(key), body)


def implied_claims(peer: PeerName, project: str, record: ProjectRecord) -> Iterator[DataClaim]:
    """Yield a claim of generation 0 for each service with data that a host has placed on itself."""
    for service in record.with_data:
        placed_on = hosts_of(service, record)
        if record.host in placed_on:
            yield DataClaim(
                record.host,
                project=project,
                service=service,
                peer=peer,
                placed_on=placed_on,
                named=named_in(record),
                has_data=bool(record.digest),
                at_ms=record.applied_ms,
            )


def hosts_of(service: str, record: ProjectRecord) -> tuple[str, ...]:
    """Return the nicknames of the hosts on which a declaration places a service."""
    return tuple(host for name, host in placed_pairs(record) if name == service)


def named_in(record: ProjectRecord) -> tuple[str, ...]:
    """Return all nicknames in a declaration's arguments."""
    return tuple(hosts_in(record.words))


def change_for(claim: DataClaim) -> Change:
    """Return the change that writes a claim, or a copy of it."""
    return put(data_key(*claim.id), DataClaimRecord(*(getattr(claim, name) for name in FIELDS)))


def is_publishable(claim: DataClaim) -> bool:
    """Return whether a claim fits into a fact, and is read back under the same key."""
    change = change_for(claim)
    is_small = len(change.key.encode()) <= KEY_SIZE_MAX and len(change.body or b"") <= FACT_BODY_SIZE_MAX
    return is_small and all(claim.id) and read_data_key(change.key) == claim.id


def _as_placed(claim: DataClaim, facts: FactIndex) -> DataClaim:
    """Only its host's placement may show that a service has left."""
    record = placement_since_claims(facts, claim.peer, claim.project)
    return claim if record is None else replace(claim, host=record.host, placed_on=hosts_of(claim.service, record))

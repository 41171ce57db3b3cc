"""Follows the volumes and paths of this host's claim, to tell a loss from a deliberate deletion.

| State   | What the agent sees                                                       | Next state |
| unused  | The volume exists, or the path has files                                  | used       |
| used    | Docker removes the volume, or a running service empties the directory     | unused     |
| used    | It is gone in any other way, as on a new disk                             | missing    |
| missing | It is back, as after a late mount                                         | used       |
| missing | Docker creates the volume again, or the service starts without it         | lost       |

Nothing shows whether lost storage holds a restored backup or an empty database, so only the user ends that state.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from core.compose.claims import DataClaim
from core.containers.description import ANONYMOUS, Sighting

Sightings = Mapping[str, Sighting]
"""By source."""


def source_of(project: str, service: str, identity: str) -> str:
    """Return the name under which some storage of a service is sighted. Anonymous volumes have none of their own."""
    return f"{project}/{service}/{identity}" if identity.startswith(ANONYMOUS) else identity


def is_path(identity: str) -> bool:
    """Return whether some storage is a directory or a file, and not a volume."""
    return identity.startswith("/")


def sighted(claim: DataClaim, sightings: Sightings) -> dict[str, Sighting]:
    """Return what is known of a claim's storage, by identity."""
    sources = {identity: source_of(claim.project, claim.service, identity) for identity in claim.storage}
    return {identity: sightings[source] for identity, source in sources.items() if source in sightings}


def with_storage(claim: DataClaim, storage: tuple[str, ...]) -> DataClaim:
    """Return a claim to other storage, with the state of what the service keeps."""
    used = {identity: inode for identity, inode in _used(claim).items() if identity in storage}
    return replace(
        claim,
        storage=storage,
        used=tuple(used),
        inodes=tuple(used.values()),
        missing=tuple(identity for identity in claim.missing if identity in storage),
        lost=tuple(identity for identity in claim.lost if identity in storage),
    )


def first_seen(claim: DataClaim, sightings: Sightings, *, is_restored: bool) -> DataClaim:
    """Return the state of a claim whose storage no agent has watched so far, because only a placement implies it."""
    if any(sighting.is_present and not sighting.is_new for sighting in sighted(claim, sightings).values()):
        return claim
    named = tuple(identity for identity in claim.storage if not identity.startswith(ANONYMOUS))
    if is_restored and claim.has_data:
        return replace(claim, used=named, inodes=(0,) * len(named))
    # On a host that has kept its disk, the volumes of a project that has run were deleted by the user.
    has_only_named_volumes = named == claim.storage and not any(map(is_path, named))
    return replace(claim, has_data=claim.has_data and not has_only_named_volumes)


def resumed(claim: DataClaim, sightings: Sightings) -> DataClaim:
    """Return a claim that is watched again. A volume may have been created before the peers sent the claim."""
    seen = sighted(claim, sightings)
    recreated = (identity for identity in claim.used if identity in seen and seen[identity].is_new)
    return replace(claim, missing=tuple(dict.fromkeys((*claim.missing, *recreated))))


def observed(claim: DataClaim, sightings: Sightings, *, in_use: Collection[str], has_started: bool) -> DataClaim:
    """Return a claim in its next state.

    `in_use` is the storage of the running services, and `has_started` is whether a container of this one runs that
    never had all its storage.
    """
    used, missing, lost = _used(claim), list(claim.missing), list(claim.lost)
    seen = sighted(claim, sightings)
    for identity, sighting in seen.items():
        if identity in lost:
            continue
        if identity in missing:
            if sighting.is_present and sighting.is_witnessed:
                lost.append(identity)
            elif sighting.is_present:
                missing.remove(identity)
                used[identity] = sighting.inode
        elif sighting.is_present:
            used[identity] = sighting.inode
        elif identity in used:
            # A directory that was replaced or unmounted has another inode.
            is_emptied = identity in in_use and sighting.inode != 0 and sighting.inode == used[identity]
            if sighting.is_witnessed or is_emptied:
                del used[identity]
            else:
                missing.append(identity)
    is_wiped = any(it.is_witnessed for it in seen.values()) and not any(map(is_path, claim.storage))
    return replace(
        claim,
        has_data=bool(used) or (claim.has_data and not is_wiped),
        used=tuple(used),
        inodes=tuple(used.values()),
        missing=tuple(missing),
        lost=tuple(missing if has_started else lost),
    )


def _used(claim: DataClaim) -> dict[str, int]:
    return dict.fromkeys(claim.used, 0) | dict(zip(claim.used, claim.inodes, strict=False))

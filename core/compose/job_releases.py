"""Decides whether a job on another host has run for the release that this host is about to start.

`weave compose-up` records a release for each job as soon as it has started that job. The digest of the whole run comes
too late for that: two hosts that each wait for a job of the other would never finish.
"""

from collections.abc import Iterable, Mapping
from enum import Enum
from typing import NamedTuple

from core.containers.description import Declaration
from core.containers.images import image_digest, tag_digest
from core.facts.compose_records import ProjectRecord

IMAGES_MAX = 4
"""A registry gives an image a further digest whenever only another platform's variant changes."""
IMAGE_DIGITS = 8


class Release(NamedTuple):
    """What a job is started from. An empty field is unknown, and so differs from nothing."""

    digest: str
    """As in `ProjectRecord`, like `file`."""
    repository: str
    """A digest of the name of the job's image, without the tag."""
    tag: str
    """A digest of that tag, which a variable may set."""
    images: str
    """The beginnings of the image's digests in its registry, joined by commas. All platforms have the same."""
    file: str


class Mismatch(Enum):
    """How a job's release differs from this host's."""

    FILE = "another version of the Compose file"
    TAG = "another tag of its image"
    IMAGE = "another image under that tag"


def release_of(file: str, digest: str, image: str, repo_digests: Iterable[str] = ()) -> Release:
    """Return the release of a job that is started now, given the `RepoDigests` of its image if they should count."""
    repository = image_digest(image)
    images = [it.rpartition(":")[2][:IMAGE_DIGITS] for it in repo_digests if image_digest(it) == repository]
    return Release(digest, repository, tag_digest(image), ",".join(images) if len(images) <= IMAGES_MAX else "", file)


def last_release(job: str, declared: Declaration | ProjectRecord) -> Release:
    """Return the release from which a host has last started a job. Without an entry, that is its last whole run."""
    for entry in declared.job_releases:
        name, *fields = entry.split(" ", len(Release._fields))
        if name == job and len(fields) == len(Release._fields):
            return Release(*fields)
    return Release(declared.digest, "", "", "", declared.file)


def entries_of(new: Declaration, before: Declaration, started: Mapping[str, Release]) -> tuple[str, ...]:
    """Return `job_releases` for a new declaration. A job that was not `started` keeps its release.

    The command may never start an optional job, so that one has no entry.
    """
    jobs = (job for job in new.jobs if f"{job} {new.host}" in new.placement and job not in new.optional)
    releases = {job: started.get(job) or last_release(job, before) for job in jobs}
    return tuple(" ".join((job, *release)) for job, release in releases.items() if release.digest)


def mismatch_of(ours: Release, theirs: Release) -> Mismatch | None:
    """Compare two releases. A host may have another main file, or an override with another repository, for good."""
    if theirs.digest and ours.file == theirs.file and ours.digest != theirs.digest:
        return Mismatch.FILE
    if ours.repository != theirs.repository:
        return None
    if ours.tag and theirs.tag and ours.tag != theirs.tag:
        return Mismatch.TAG
    if ours.images and theirs.images and set(ours.images.split(",")).isdisjoint(theirs.images.split(",")):
        return Mismatch.IMAGE
    return None

"""Reads the facts of earlier releases in today's terms. Apart from `core.old_own_facts`, no other module knows them.

Only its writer can rewrite a fact, so a dead host's facts stay in every journal as its release wrote them. They still
matter: the placement of a dead host can be the only sign that it has a database. A field that a release lacked needs
nothing here if its default says the same.
"""

from collections.abc import Iterator
from dataclasses import replace

from core.defaults import DOCKER_IDENT_PREFIX
from core.facts.index import FactIndex
from core.facts.keys import inventory_key, node_key, peer_key, project_key
from core.facts.record_register import KUBERNETES
from core.facts.types import (
    ContainerRecord,
    InventoryRecord,
    NodeRecord,
    PeerRecord,
    PolicyRecord,
    ProjectRecord,
)
from core.formats.versions import version_numbers
from core.types import PeerName

FIRST_WITH_JOBS = (0, 10, 0)
FIRST_WITH_CLAIMS = (0, 17, 0)
FIRST_WITH_LISTED_HOSTS = (0, 19, 0)
STOPPED = "stopped"
"""The value of `ContainerRecord.state` in the releases without jobs."""
NO_OLDER_HOST = "needs-a-newer-release"
"""The only host of an export whose address 0.17.0 has dropped when it rewrote the fact. No peer has this name."""
ANNOTATION = '"annotations":{"weavenet/interfaces":"all"},'
"""Part of the metadata of the policies that 0.18.0 has stored. It has no effect."""


def implies_claims(record: ProjectRecord) -> bool:
    """Return whether a placement stands for the claims to its data, because its writer published none."""
    return version_numbers(record.version) < FIRST_WITH_CLAIMS


def placement_since_claims(facts: FactIndex, peer: PeerName, project: str) -> ProjectRecord | None:
    """Return a host's placement if it is newer than its claims: a downgraded host has left those as they were."""
    record = facts.get(peer, project_key(project), ProjectRecord)
    return record if record is not None and record.placement and implies_claims(record) else None


def with_cluster(facts: FactIndex, writer: PeerName, record: PolicyRecord) -> PolicyRecord:
    """Return a policy with the Kubernetes cluster that it comes from, which 0.2.0 did not write."""
    if record.cluster or record.author != KUBERNETES:
        return record
    node = facts.get(writer, node_key(), NodeRecord)
    return record if node is None else replace(record, cluster=node.cluster)


def drops_listed_hosts(facts: FactIndex, peer: PeerName) -> bool:
    """Return whether a host takes `ServiceRecord.listed_hosts` for named ones, also when it rewrites the record."""
    record = facts.get(peer, peer_key(), PeerRecord)
    return record is not None and version_numbers(record.version) < FIRST_WITH_LISTED_HOSTS


def without_annotation(document: str) -> str:
    """Return a stored policy as this release would store it."""
    return document.replace(ANNOTATION, "", 1)


def containers_with_jobs(facts: FactIndex, peer: PeerName) -> Iterator[tuple[str, ContainerRecord]]:
    """Yield a host's containers with their keys. Before jobs were published, any stopped one may have succeeded."""
    inventory = facts.get(peer, inventory_key(), InventoryRecord)
    knew_jobs = inventory is None or version_numbers(inventory.version) >= FIRST_WITH_JOBS
    for key, record in facts.of(peer, ContainerRecord):
        yield key, record if knew_jobs or record.state != STOPPED else replace(record, has_succeeded=True)


def may_be_reserved(holder: str) -> bool:
    """Return whether an unused lease may be for a reserved address. Early ones have the holder name of a container."""
    return holder.startswith(DOCKER_IDENT_PREFIX)

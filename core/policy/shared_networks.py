"""Finds the containers that the arguments of `weave why web db:5432` refer to, and the networks that they share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from core.containers.index import all_containers
from core.defaults import DOCKER_NETWORK
from core.facts.index import FactIndex
from core.facts.keys import read_attachment_key, read_workload_key
from core.facts.types import AttachmentRecord, NameRecord, WorkloadRecord
from core.policy.equivalence_classes import WorkloadId
from core.types import Address, cidr_of

Networks = Mapping[WorkloadId, str]
"""The name of the network of each attached identity. A Docker container has one identity on each of its networks."""


def networks_by_identity(facts: FactIndex) -> Networks:
    """Return the networks of all hosts' containers. O(containers)."""
    return {
        (peer, read_attachment_key(key)[0]): record.network or DOCKER_NETWORK
        for peer, key, record in facts.all(AttachmentRecord)
    }


def identities_named(facts: FactIndex, text: str) -> list[WorkloadId]:
    """Return the identities with a container name, pod name, ID or DNS name. O(containers and names)."""
    return list(dict.fromkeys(_matches(facts, text)))


def identities_at(facts: FactIndex, address: Address) -> list[WorkloadId]:
    """Return the identities that have an address. O(containers)."""
    return [
        (peer, read_attachment_key(key)[0])
        for peer, key, record in facts.all(AttachmentRecord)
        if any(cidr_of(cidr).address == address for cidr in record.addresses)
    ]


def with_siblings(facts: FactIndex, identities: list[WorkloadId]) -> list[WorkloadId]:
    """Add the identities that the same containers have on their other networks. O(containers)."""
    wanted = dict.fromkeys(identities)
    for peer, _, record in all_containers(facts):
        if any((peer, holder) in wanted for holder in record.holders):
            wanted.update(((peer, holder), None) for holder in record.holders)
    return list(wanted)


def networks_of(identities: Iterable[WorkloadId], networks: Networks) -> list[str]:
    """Return the networks of some identities, sorted."""
    return sorted({networks[key] for key in identities if key in networks})


def _matches(facts: FactIndex, text: str) -> Iterator[WorkloadId]:
    for peer, key, workload in facts.all(WorkloadRecord):
        if text in (workload.name, f"{workload.namespace}/{workload.name}"):
            yield peer, read_workload_key(key)
    for peer, ident, container in all_containers(facts):
        if text in (ident, container.name):
            yield from ((peer, holder) for holder in container.holders)
            # A sidecar has the addresses of the container whose network namespace it shares.
            shared = [entry.rpartition(" ")[2] for entry in container.networks if not container.holders]
            for key, attachment in facts.of(peer, AttachmentRecord) if shared else ():
                if any(cidr in shared for cidr in attachment.addresses):
                    yield peer, read_attachment_key(key)[0]
    for peer, key, _ in facts.all(AttachmentRecord):
        if read_attachment_key(key)[0] == text:
            yield peer, text
    name = text.rstrip(".").lower()
    for peer, _, record in facts.all(NameRecord):
        if f"{record.name.lower().rstrip('.')}.".startswith(f"{name}."):
            yield peer, record.container

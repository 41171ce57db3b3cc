"""Finds the DNS records, attachments and projects that a service names, without walking all containers.

Services are judged on the agent's thread for every status. Each host's facts are therefore indexed once for each
change (`FactIndex.summary`), and a lookup is O(hosts).
"""

from collections.abc import Iterable, Iterator
from functools import cached_property

from core.facts.index import FactIndex
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord, ContainerRecord, NameRecord
from core.services.projects import NO_PROJECT
from core.types import PeerName

Attachments = dict[str, list[tuple[str, AttachmentRecord]]]
"""Attachments with their holders, by holder and by each address."""


class Lookups:
    """The lookups for one command or status."""

    def __init__(self, facts: FactIndex) -> None:
        self._facts = facts

    def names_like(self, name: str) -> Iterator[tuple[PeerName, NameRecord]]:
        """Yield the DNS records that have the same first label as a name, with their hosts."""
        label = _first_label(name)
        return ((peer, record) for peer, by_label in self._names.items() for record in by_label.get(label, ()))

    def attachments(self, holder_or_address: str) -> Iterator[tuple[PeerName, str, AttachmentRecord]]:
        """Yield the host, the holder and the record of each matching attachment."""
        for peer, index in self._attachments.items():
            for holder, record in index.get(holder_or_address, ()):
                yield peer, holder, record

    def attachments_on(self, peer: PeerName, holder_or_address: str) -> list[tuple[str, AttachmentRecord]]:
        """Return the holder and the record of each matching attachment of one host."""
        return self._facts.summary(peer, AttachmentRecord, _index_attachments).get(holder_or_address, [])

    def project_of(self, peer: PeerName, holder: str) -> str:
        """Return the Compose project of an attached container."""
        return self._facts.summary(peer, ContainerRecord, _index_projects).get(holder, NO_PROJECT)

    @cached_property
    def _names(self) -> dict[PeerName, dict[str, list[NameRecord]]]:
        return self._facts.summaries(NameRecord, _index_names)

    @cached_property
    def _attachments(self) -> dict[PeerName, Attachments]:
        return self._facts.summaries(AttachmentRecord, _index_attachments)


def _first_label(name: str) -> str:
    return name.partition(".")[0].lower()


def _index_names(records: Iterable[tuple[str, NameRecord]]) -> dict[str, list[NameRecord]]:
    by_label: dict[str, list[NameRecord]] = {}
    for _, record in records:
        by_label.setdefault(_first_label(record.name), []).append(record)
    return by_label


def _index_attachments(records: Iterable[tuple[str, AttachmentRecord]]) -> Attachments:
    index: Attachments = {}
    for key, record in records:
        holder, _ = read_attachment_key(key)
        for text in (holder, *(cidr.partition("/")[0] for cidr in record.addresses)):
            index.setdefault(text, []).append((holder, record))
    return index


def _index_projects(records: Iterable[tuple[str, ContainerRecord]]) -> dict[str, str]:
    return {holder: record.project for _, record in records for holder in record.holders}

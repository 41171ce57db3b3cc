"""Lists what each host has applied for its projects in the format of `/projects/data`, and reads that format back."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from core.compose.declared import project_records
from core.facts.index import FactIndex
from core.facts.types import ProjectRecord

Item = dict[str, Any]  # JSON of any kind
KEYS = {
    "version": "Version",
    "host": "Host",
    "words": "Words",
    "serial": "Serial",
    "file": "File",
    "digest": "Digest",
    "job_releases": "JobReleases",
}
"""By the field of a record."""


def placement_items(facts: FactIndex) -> list[Item]:
    """Return the declarations of all hosts, including those that have departed. O(declarations)."""
    return [
        {"Project": project, "Peer": peer, **{key: getattr(record, field) for field, key in KEYS.items()}}
        for project, records in project_records(facts, frozenset(facts.peers())).items()
        for peer, record in records.items()
        if record.placement
    ]


def record_of(item: Mapping[str, Any]) -> ProjectRecord:
    """Return the part of a record that an item describes."""
    values: Item = {
        field: tuple(item[key]) if isinstance(item[key], list) else item[key] for field, key in KEYS.items()
    }
    return ProjectRecord(**values)

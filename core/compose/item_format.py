"""Defines the items of `/projects/data`, and reads them back. Unlike their views, it is quick to import."""

from collections.abc import Mapping
from typing import Any

from core.compose.claims import DataClaim
from core.facts.compose_records import ProjectRecord

Item = dict[str, Any]  # JSON of any kind
CLAIM_KEYS = {
    "project": "Project",
    "service": "Service",
    "peer": "Peer",
    "host": "Host",
    "generation": "Generation",
    "revision": "Revision",
    "replaces": "Replaces",
    "placed_on": "PlacedOn",
    "named": "Named",
    "has_data": "HasData",
    "storage": "Storage",
    "used": "Used",
    "missing": "Missing",
    "lost": "Lost",
    "found_empty": "FoundEmpty",
    "is_ended": "Ended",
    "at_ms": "ChangedMS",
}
"""By the field of a claim."""
PLACEMENT_KEYS = {
    "version": "Version",
    "host": "Host",
    "words": "Words",
    "serial": "Serial",
    "file": "File",
    "digest": "Digest",
    "job_releases": "JobReleases",
}
"""By the field of a record."""


def claim_of(item: Item) -> DataClaim:
    """Return the claim that an item describes."""
    return DataClaim(**_values(item, CLAIM_KEYS))


def record_of(item: Item) -> ProjectRecord:
    """Return the part of a record that an item describes."""
    return ProjectRecord(**_values(item, PLACEMENT_KEYS))


def _values(item: Item, keys: Mapping[str, str]) -> Item:
    """The agent of the previous release lacks the newest keys."""
    values = {field: item[key] for field, key in keys.items() if key in item}
    return {field: tuple(value) if isinstance(value, list) else value for field, value in values.items()}

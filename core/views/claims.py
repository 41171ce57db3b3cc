"""Lists the claims to data in the format of `/projects/data`, and reads that format back."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from core.compose.claim_facts import claims_by_project
from core.compose.claims import DataClaim, in_force
from core.facts.index import FactIndex

Item = dict[str, Any]  # JSON of any kind
KEYS = {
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
    "is_ended": "Ended",
    "at_ms": "ChangedMS",
}
"""By the field of a claim."""


def claim_items(facts: FactIndex) -> list[Item]:
    """Return the newest version of every claim. O(claims)."""
    items = []
    for claims in claims_by_project(facts).values():
        current = frozenset(claim.id for claim in in_force(claims))
        for claim in claims:
            fields = {key: getattr(claim, field) for field, key in KEYS.items()}
            items.append({**fields, "InForce": claim.id in current})
    return items


def claim_of(item: Mapping[str, Any]) -> DataClaim:
    """Return the claim that an item describes."""
    values: Item = {
        field: tuple(item[key]) if isinstance(item[key], list) else item[key] for field, key in KEYS.items()
    }
    return DataClaim(**values)

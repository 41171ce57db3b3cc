"""Lists the claims to data in the format of `/projects/data`."""

from core.compose.claim_facts import claims_by_project
from core.compose.claims import in_force
from core.compose.item_format import CLAIM_KEYS, Item
from core.facts.index import FactIndex


def claim_items(facts: FactIndex) -> list[Item]:
    """Return the newest version of every claim. O(claims)."""
    items = []
    for claims in claims_by_project(facts).values():
        current = frozenset(claim.id for claim in in_force(claims))
        for claim in claims:
            fields = {key: getattr(claim, field) for field, key in CLAIM_KEYS.items()}
            items.append({**fields, "InForce": claim.id in current})
    return items

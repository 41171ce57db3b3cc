"""Lists what each host has applied for its projects in the format of `/projects/data`."""

from core.compose.declared import project_records
from core.compose.item_format import PLACEMENT_KEYS, Item
from core.facts.index import FactIndex


def placement_items(facts: FactIndex) -> list[Item]:
    """Return the declarations of all hosts, including those that have departed. O(declarations)."""
    return [
        {"Project": project, "Peer": peer, **{key: getattr(record, field) for field, key in PLACEMENT_KEYS.items()}}
        for project, records in project_records(facts, frozenset(facts.peers())).items()
        for peer, record in records.items()
        if record.placement
    ]

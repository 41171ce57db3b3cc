"""Replaces container IDs with `namespace/name` in messages, because kubectl does not show the 64-digit IDs."""

import re

from core.facts.index import FactIndex
from core.facts.keys import workload_key
from core.facts.types import WorkloadRecord

CONTAINER = re.compile(r"\b[0-9a-f]{64}\b")


def with_pod_names(text: str, facts: FactIndex) -> str:
    """Return the text with pod names in place of container IDs. O(peers) for each ID."""

    def name_of(matched: re.Match[str]) -> str:
        records = filter(None, (facts.get(peer, workload_key(matched[0]), WorkloadRecord) for peer in facts.peers()))
        names = (f"{record.namespace}/{record.name}" for record in records if record.uid != matched[0])
        return next(filter(str.isprintable, names), matched[0])

    return CONTAINER.sub(name_of, text)

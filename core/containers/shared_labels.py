"""Publishes the labels that `--share-labels` selects, for the discovery socket. `core.containers.inventory` calls it.

A container's labels are published whole or not at all: with some missing, a reverse proxy might serve a route without
its authentication. They are the first facts to be withdrawn when this host's stream runs out of room.
"""

from __future__ import annotations

from core.containers.description import Description
from core.context import Context
from core.facts.keys import labels_key, read_labels_key
from core.facts.types import LabelsRecord, gone, put
from crdt.fact import FACT_BODY_SIZE_MAX, STREAM_SIZE_MAX, size_of

SHARED, DISABLED, UNLABELLED, TOO_LARGE, NO_ROOM = "shared", "", "unlabelled", "too large", "no room"
"""The values of `ContainerRecord.sharing`. They are part of the wire format."""
RESERVED_SIZE = STREAM_SIZE_MAX // 3
"""Bytes of the stream that new labels must leave free."""
WHY_NOT_SHARED = {
    DISABLED: "its host shares no labels; run 'weave set --share-labels PREFIX' there",
    UNLABELLED: "none of its labels begins with a prefix in its host's --share-labels",
    TOO_LARGE: f"its shared labels exceed {FACT_BODY_SIZE_MAX // 1024} KiB; remove some, or use a longer prefix",
    NO_ROOM: "its host has no room for more shared labels; use a longer prefix, or move containers to other hosts",
}


def share(context: Context, description: Description) -> str:
    """Publish or withdraw the labels of an attached container; return whether they are shared, or why not."""
    key, labels = labels_key(description.id), description.labels
    sharing = DISABLED if labels is None else UNLABELLED
    if labels:
        record = LabelsRecord(tuple(key for key, _ in labels), tuple(value for _, value in labels), description.ports)
        if context.facts.get(context.me, key, LabelsRecord) == record:
            return SHARED
        change = put(key, record)
        sharing = TOO_LARGE if size_of(change) > FACT_BODY_SIZE_MAX else NO_ROOM
        if sharing == NO_ROOM and context.room and context.size_left - size_of(change) >= RESERVED_SIZE:
            context.write(change)
            return SHARED
    withdraw(context, description.id)
    return sharing


def withdraw(context: Context, container: str) -> None:
    """Delete the shared labels of a container."""
    if context.facts.get(context.me, labels_key(container), LabelsRecord) is not None:
        context.write(gone(labels_key(container), LabelsRecord))


def largest_first(context: Context) -> list[tuple[int, str]]:
    """Return the size in bytes of each container's shared labels, with its ID."""
    records = context.facts.of(context.me, LabelsRecord)
    return sorted(((size_of(put(key, record)), read_labels_key(key)) for key, record in records), reverse=True)

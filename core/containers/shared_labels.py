"""Publishes the labels that `--share-labels` selects, for the discovery socket. `core.containers.inventory` calls it.

A container's labels are published whole or not at all: with some missing, a reverse proxy might serve a route without
its authentication. They are evicted before their container's fact when this host's stream runs out of room.
"""

from core.containers.description import Description
from core.context import Context
from core.facts.keys import labels_key
from core.facts.priorities import Priority
from core.facts.types import LabelsRecord, put
from crdt.fact import FACT_BODY_SIZE_MAX, size_of

SHARED, DISABLED, UNLABELLED, TOO_LARGE, NO_ROOM = "shared", "", "unlabelled", "too large", "no room"
"""The values of `ContainerRecord.sharing`. They are part of the wire format."""
WHY_NOT_SHARED = {
    DISABLED: "its host shares no labels; run 'weave set --share-labels PREFIX' there",
    UNLABELLED: "none of its labels begins with a prefix in its host's --share-labels",
    TOO_LARGE: f"its shared labels exceed {FACT_BODY_SIZE_MAX // 1024} KiB; remove some, or use a longer prefix",
    NO_ROOM: "its host has no room for more shared labels; use a longer prefix, or move containers to other hosts",
}


def share(context: Context, description: Description) -> str:
    """Publish or withdraw the labels of an attached container; return whether they are shared, or why not."""
    labels = description.labels
    if not labels:
        withdraw(context, description.id)
        return DISABLED if labels is None else UNLABELLED
    key = labels_key(description.id)
    record = LabelsRecord(tuple(name for name, _ in labels), tuple(value for _, value in labels), description.ports)
    if size_of(put(key, record)) > FACT_BODY_SIZE_MAX:
        withdraw(context, description.id)
        return TOO_LARGE
    context.publisher.publish(key, record, Priority.LABELS)
    return _sharing(context, key)


def inherit(context: Context, container: str) -> str | None:
    """Keep the labels that an earlier run has shared; return whether they still are, or None if there are none."""
    key = labels_key(container)
    record = context.publisher.get(key, LabelsRecord)
    if record is None:
        return None
    context.publisher.publish(key, record, Priority.LABELS, is_inherited=True)
    return _sharing(context, key)


def withdraw(context: Context, container: str) -> None:
    """Delete the shared labels of a container."""
    context.publisher.withdraw(labels_key(container), LabelsRecord)


def _sharing(context: Context, key: str) -> str:
    return NO_ROOM if context.publisher.is_waiting(key) else SHARED

"""Publishes the containers that use Docker's bridges, and the Compose services that are not on the network.

No host can tell alone that a bridge was meant to span hosts, or that a service exists nowhere; see
`core.views.projects`. The facts serve only such diagnostics, so those that do not fit are left out, and those of
declared projects displace the others.
"""

from __future__ import annotations

from dataclasses import replace

from core.containers.declared import is_declared
from core.containers.description import UNKNOWN, Description
from core.containers.tracker import Container, Tracker
from core.context import Context
from core.facts.keys import local_container_key, read_local_container_key
from core.facts.types import LocalContainerRecord, gone, put
from core.ordered_set import OrderedSet
from crdt.fact import STREAM_SIZE_MAX, size_of

FACTS_MAX, FACT_SIZE_MAX = 256, 512
"""Together, the facts take at most an eighth of this host's stream, and usually a few kilobytes."""
RESERVED_SIZE = STREAM_SIZE_MAX // 2
"""With fewer bytes of the stream left, all are withdrawn but those of declared projects."""
EVICT_BELOW_SIZE = STREAM_SIZE_MAX // 6
"""With fewer, any container's fact may be withdrawn. Requests for addresses and names are rejected only at a tenth."""


class LocalContainers:
    """Maintains this host's `LocalContainerRecord`s."""

    def __init__(self, context: Context, tracker: Tracker) -> None:
        self._context = context
        self._tracker = tracker
        self._origin, self.published = context.facts.me, _own_records(context)
        self._inherited = OrderedSet(self.published)
        """The containers of an earlier run, until Docker has shown which still exist."""

    def update(self) -> list[str]:
        """Follow the containers that the tracker has found changed; return those that have had to make room."""
        changed = self._tracker.changed
        if self._origin != self._context.facts.me:
            # A journal that was rolled back gives way to a new stream, which lacks the facts of earlier runs.
            self._origin, self.published = self._context.facts.me, _own_records(self._context)
            changed = (*changed, *self._tracker.containers)
        if self._inherited and self._tracker.is_complete:
            changed, self._inherited = (*changed, *self._inherited), OrderedSet()
        for ident in changed:
            container = self._tracker.containers.get(ident)
            if container is None:
                self._write(ident, None)
            elif container.description is not None and container.description.state != UNKNOWN:
                self._write(ident, _record(container, container.description))
        if self._context.size_left >= RESERVED_SIZE:
            return []
        evicted = [ident for ident, record in self.published.items() if not self._has_room_for(record)]
        for ident in evicted:
            self._write(ident, None)
        return evicted

    def _write(self, ident: str, record: LocalContainerRecord | None) -> None:
        if record == self.published.get(ident):
            return
        key, before = local_container_key(ident), self.published.pop(ident, None)
        fits = record is not None and self._has_room_for(record) and size_of(put(key, record)) <= FACT_SIZE_MAX
        if record is not None and fits and (len(self.published) < FACTS_MAX or self._displace_for(record)):
            self.published[ident] = record
            self._context.write(put(key, record))
        elif before is not None:
            self._context.write(gone(key, LocalContainerRecord))

    def _has_room_for(self, record: LocalContainerRecord) -> bool:
        context = self._context
        reserved = EVICT_BELOW_SIZE if is_declared(context, record.project) else RESERVED_SIZE
        return bool(context.room) and context.size_left >= reserved

    def _displace_for(self, record: LocalContainerRecord) -> bool:
        """Withdraw another fact in favour of a container of a declared project; return whether that was done."""
        context = self._context
        if not is_declared(context, record.project):
            return False
        other = next((ident for ident, it in self.published.items() if not is_declared(context, it.project)), None)
        if other is not None:
            self._write(other, None)
        return other is not None


def _own_records(context: Context) -> dict[str, LocalContainerRecord]:
    facts = context.facts.of(context.me, LocalContainerRecord)
    return {read_local_container_key(key): record for key, record in facts}


def _record(container: Container, description: Description) -> LocalContainerRecord | None:
    if description.bridges is None or not (description.bridges or (description.service and not description.is_member)):
        return None
    record = LocalContainerRecord(description.name, description.project, description.service, description.bridges)
    if description.exit_code is None or not description.service:
        return record
    return replace(
        record,
        state=container.state,
        has_volume=description.has_volume,
        has_succeeded=container.runs.has_succeeded,
        is_crash_looping=container.runs.is_crash_looping,
        exit_code=description.exit_code,
        has_crashed=container.runs.has_crashed,
    )

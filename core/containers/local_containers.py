"""Publishes the containers that use Docker's bridges, and the Compose services that are not on the network.

No host can tell alone that a bridge was meant to span hosts, or that a service exists nowhere; see
`core.views.project_findings`. The facts serve only such diagnostics, so those that do not fit are left out.
"""

from __future__ import annotations

from core.containers.description import UNKNOWN, Description
from core.containers.tracker import Tracker
from core.context import Context
from core.facts.keys import local_container_key, read_local_container_key
from core.facts.types import LocalContainerRecord, gone, put
from core.ordered_set import OrderedSet
from crdt.fact import STREAM_SIZE_MAX, size_of

FACTS_MAX, FACT_SIZE_MAX = 256, 512
"""Together, the facts take at most an eighth of this host's stream, and usually a few kilobytes."""
RESERVED_SIZE = STREAM_SIZE_MAX // 2
"""With fewer bytes of the stream left, all are withdrawn."""


class LocalContainers:
    """Maintains this host's `LocalContainerRecord`s."""

    def __init__(self, context: Context, tracker: Tracker) -> None:
        self._context = context
        self._tracker = tracker
        facts = context.facts.of(context.me, LocalContainerRecord)
        self.published = {read_local_container_key(key): record for key, record in facts}
        self._inherited = OrderedSet(self.published)
        """The containers of an earlier run, until Docker has shown which still exist."""

    def update(self) -> None:
        """Follow the containers that the tracker has found changed."""
        if self._context.size_left < RESERVED_SIZE:
            for ident in tuple(self.published):
                self._write(ident, None)
            return
        changed = self._tracker.changed
        if self._inherited and self._tracker.is_complete:
            changed, self._inherited = (*changed, *self._inherited), OrderedSet()
        for ident in changed:
            container = self._tracker.containers.get(ident)
            if container is None:
                self._write(ident, None)
            elif container.description is not None and container.description.state != UNKNOWN:
                self._write(ident, _record(container.description))

    def _write(self, ident: str, record: LocalContainerRecord | None) -> None:
        if record == self.published.get(ident):
            return
        key, before = local_container_key(ident), self.published.pop(ident, None)
        has_room = self._context.room and len(self.published) < FACTS_MAX
        if record is not None and has_room and size_of(change := put(key, record)) <= FACT_SIZE_MAX:
            self.published[ident] = record
            self._context.write(change)
        elif before is not None:
            self._context.write(gone(key, LocalContainerRecord))


def _record(container: Description) -> LocalContainerRecord | None:
    if container.bridges is None or not (container.bridges or (container.service and not container.is_member)):
        return None
    return LocalContainerRecord(container.name, container.project, container.service, container.bridges)

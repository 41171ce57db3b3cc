"""Publishes what Docker knows about this host's containers on the network: readiness, project and other interfaces.

The agent describes all of Docker's containers. A container is published while it is attached. A stopped one is
published only if it reserves DNS names, so that they do not resolve to another project in the meantime. The facts are a
function of the descriptions and the attachments, and change in the same commit as the attachments.

Descriptions are kept in memory only. After a restart, the facts stay as they are until Docker has described or omitted
their containers. The facts are optional: they leave room in this host's stream for addresses and names.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from core.component import Component
from core.containers import shared_labels
from core.containers.description import STOPPED, Description
from core.containers.flap_damping import FlapDamping
from core.containers.shared_labels import DISABLED, NO_ROOM
from core.context import Context
from core.defaults import IFNAME
from core.events import ContainerInspected, ContainerMissing, ContainersListed
from core.facts.keys import attachment_key, container_key, inventory_key, read_attachment_key, read_container_key
from core.facts.types import AttachmentRecord, ContainerRecord, InventoryRecord, gone, put
from core.ordered_set import OrderedSet
from crdt.fact import FACT_BODY_SIZE_MAX, STREAM_FACTS_MAX, STREAM_SIZE_MAX, size_of

TIMER = "containers/"
RESERVED_SIZE = STREAM_SIZE_MAX // 4
"""Bytes of the stream that a new fact must leave free."""
EVICT_BELOW_SIZE = STREAM_SIZE_MAX // 6
"""With fewer bytes left, facts are withdrawn. Requests for addresses and names are rejected only at a tenth."""
CONTAINERS_MAX = STREAM_FACTS_MAX // 4
"""The limit of containers that are tracked."""


@dataclass(slots=True)
class _Container:
    description: Description | None = None
    """None if the container is known only from the facts of an earlier run."""
    holders: tuple[str, ...] = ()
    """The identities under which it may be attached."""
    damping: FlapDamping = field(default_factory=FlapDamping)


class Inventory(Component):
    """Maintains this host's facts about Docker containers."""

    timers = (TIMER,)

    def __init__(self, context: Context) -> None:
        self._context = context
        self._changed_keys = context.facts.watch_keys((AttachmentRecord, ContainerRecord))
        self._containers: dict[str, _Container] = {}
        self._owners: dict[str, str] = {}
        """The container of each holder."""
        self._changed: OrderedSet[str] = OrderedSet()
        self._left_out: OrderedSet[str] = OrderedSet()
        """The containers whose state or labels wait for room in the stream."""
        self._left_out_at_size = 0
        """The free bytes of the stream when a container was last left out."""
        self._has_left = False

    @property
    def left_out(self) -> tuple[str, ...]:
        """The names of the containers for whose state the stream has no room."""
        missing = (ident for ident in self._left_out if self._published(ident) is None)
        descriptions = (self._containers[ident].description for ident in missing)
        return tuple(sorted(description.name for description in descriptions if description is not None))

    def inspected(self, event: ContainerInspected) -> None:
        """Record the description of a container."""
        description = event.container
        if self._has_left or (description.id not in self._containers and len(self._containers) >= CONTAINERS_MAX):
            return
        container = self._containers.setdefault(description.id, _Container())
        container.description = description
        hold_ms = container.damping.report(description.state, self._context.at.mono_ms)
        if hold_ms is not None:
            self._context.timer(TIMER + description.id, hold_ms)
        self._changed.add(description.id)

    def missing(self, event: ContainerMissing) -> None:
        """Delete the facts of a container that was removed."""
        self._forget(event.container)

    def listed(self, event: ContainersListed) -> None:
        """Delete the facts of containers that were removed while no agent was watching."""
        context, existing = self._context, frozenset(event.containers)
        published = (read_container_key(key) for key, _ in context.facts.of(context.me, ContainerRecord))
        for ident in dict.fromkeys((*self._containers, *published)):
            if ident not in existing:
                self._forget(ident)

    def clear(self) -> None:
        """Delete everything before this host is reset."""
        self._has_left = True
        self.listed(ContainersListed(()))

    def timer(self, name: str) -> None:
        """End the hold-down of a container."""
        ident = name.removeprefix(TIMER)
        if ident in self._containers:
            self._containers[ident].damping.hold_ended()
            self._changed.add(ident)

    def facts_changed(self) -> None:
        """Publish the containers whose descriptions or attachments have changed."""
        context = self._context
        for key in self._changed_keys.get(context.me, ()):
            ident = read_container_key(key) or self._owners.get(read_attachment_key(key)[0], "")
            if ident:
                self._changed.add(ident)
        if self._left_out and context.size_left > max(RESERVED_SIZE, self._left_out_at_size):
            self._changed.update(self._left_out)
        if context.size_left < EVICT_BELOW_SIZE:
            self._make_room()
        changed, self._changed = self._changed, OrderedSet()
        for ident in changed:
            self._publish(ident)
        if changed:
            self._write_version()
        self._changed_keys.clear()

    def _publish(self, ident: str) -> None:
        context, before = self._context, self._published(ident)
        if before is None and ident not in self._containers:
            return
        container = self._containers.setdefault(ident, _Container())
        description = container.description
        # Docker omits an endpoint for a moment while the container starts or stops, so known holders are kept.
        known = self._attached((*container.holders, *(() if before is None else before.holders)))
        described = () if description is None else (ident, *(item.holder for item in description.endpoints))
        self._watch(ident, tuple(filter(None, dict.fromkeys((*described, *known)))))
        attached = self._attached(container.holders)
        if not attached:
            shared_labels.withdraw(context, ident)
        if description is not None:
            sharing = shared_labels.share(context, description) if attached else DISABLED
            self._write(
                ident, before, _record(description, container.damping.state, sharing, attached, context.at.wall_ms)
            )
            if description.state == STOPPED and not (description.is_member or attached):
                self._forget(ident)
        elif before is not None:
            state = before.state if attached else STOPPED
            record = replace(before, state=state, holders=tuple(attached), addresses=_addresses(attached))
            self._write(ident, before, record if attached or record.reserved else None)

    def _write(self, ident: str, before: ContainerRecord | None, record: ContainerRecord | None) -> None:
        context, key = self._context, container_key(ident)
        self._left_out.discard(ident)
        if record is not None and record.sharing == NO_ROOM:
            self._retry_later(ident)
        if record is None:
            self._delete(ident)
        elif before is None or replace(before, at_ms=record.at_ms) != record:
            change = put(key, record)
            has_room = context.room if before is not None else context.size_left - size_of(change) >= RESERVED_SIZE
            if has_room and size_of(change) <= FACT_BODY_SIZE_MAX:
                context.write(change)
            else:
                self._leave_out(ident)

    def _make_room(self) -> None:
        """Withdraw facts until requests have room again; shared labels first, then those of stopped containers."""
        context = self._context
        missing = EVICT_BELOW_SIZE - context.size_left
        for size, ident in shared_labels.largest_first(context):
            if missing <= 0:
                return
            missing -= size
            shared_labels.withdraw(context, ident)
            self._changed.add(ident)
        for key, record in sorted(
            context.facts.of(context.me, ContainerRecord), key=lambda item: bool(item[1].holders)
        ):
            if missing <= 0:
                return
            missing -= size_of(put(key, record))
            self._leave_out(read_container_key(key))

    def _leave_out(self, ident: str) -> None:
        self._delete(ident)
        self._retry_later(ident)

    def _retry_later(self, ident: str) -> None:
        self._containers.setdefault(ident, _Container())
        self._left_out[ident], self._left_out_at_size = None, self._context.size_left

    def _write_version(self) -> None:
        """Declare that the running version maintains the facts. The first call is in the agent's first commit."""
        context = self._context
        record = InventoryRecord(context.config.version)
        is_declared = context.facts.get(context.me, inventory_key(), InventoryRecord) == record
        if not is_declared and context.facts.of(context.me, ContainerRecord):
            context.write(put(inventory_key(), record))

    def _attached(self, holders: tuple[str, ...]) -> dict[str, AttachmentRecord]:
        facts, me = self._context.facts, self._context.me
        records = ((holder, facts.get(me, attachment_key(holder, IFNAME), AttachmentRecord)) for holder in holders)
        return {holder: record for holder, record in records if record is not None}

    def _watch(self, ident: str, holders: tuple[str, ...]) -> None:
        container = self._containers[ident]
        for holder in container.holders:
            self._owners.pop(holder, None)
        container.holders = holders
        self._owners.update(dict.fromkeys(holders, ident))

    def _forget(self, ident: str) -> None:
        if ident in self._containers:
            self._watch(ident, ())
            del self._containers[ident]
        self._left_out.discard(ident)
        self._delete(ident)

    def _delete(self, ident: str) -> None:
        shared_labels.withdraw(self._context, ident)
        if self._published(ident) is not None:
            self._context.write(gone(container_key(ident), ContainerRecord))

    def _published(self, ident: str) -> ContainerRecord | None:
        return self._context.facts.get(self._context.me, container_key(ident), ContainerRecord)


def _record(
    description: Description, state: str, sharing: str, attached: dict[str, AttachmentRecord], at_ms: int
) -> ContainerRecord | None:
    """Return the fact of a container; None if it needs none."""
    if not attached and not (description.is_member and description.reserved):
        return None
    others = [item for item in description.endpoints if attached and not item.is_ours and item.holder not in attached]
    return ContainerRecord(
        name=description.name,
        state=state if attached else STOPPED,
        project=description.project,
        service=description.service,
        group=description.group,
        reserved=description.reserved,
        has_volume=description.has_volume,
        other_networks=tuple(f"{item.network} {item.cidr}".rstrip() for item in others),
        default_route=next((item.network for item in others if item.has_gateway), ""),
        sharing=sharing,
        at_ms=at_ms,
        holders=tuple(attached),
        addresses=_addresses(attached),
    )


def _addresses(attached: dict[str, AttachmentRecord]) -> tuple[str, ...]:
    return tuple(cidr for record in attached.values() for cidr in record.addresses)

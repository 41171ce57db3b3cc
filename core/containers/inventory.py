"""Publishes what Docker knows about this host's containers on the network: readiness, project and other interfaces.

A container is published while it is attached, or runs in the network namespace of one that is. A stopped one is
published only if it reserves DNS names, so that they do not resolve to another project in the meantime, or if it is a
completed job or in a crash loop. The facts are a function of `core.containers.tracker`, and change in the same commit
as the attachments.

The facts are optional: they leave room in this host's stream for addresses and names. Those of declared projects
(`core.containers.declarations`) get room first.
"""

from __future__ import annotations

from dataclasses import replace

from core.component import Component
from core.containers import shared_labels
from core.containers.declared import is_declared
from core.containers.description import STOPPED, UNKNOWN, Description
from core.containers.images import image_digest
from core.containers.local_containers import EVICT_BELOW_SIZE, LocalContainers
from core.containers.names import group_of, needed_names, network_label, reserved_names
from core.containers.shared_labels import DISABLED, NO_ROOM
from core.containers.tracker import Container, Tracker
from core.context import Context
from core.defaults import DOCKER_NETWORK
from core.facts.keys import container_key, inventory_key, read_container_key
from core.facts.types import ContainerRecord, InventoryRecord, gone, put
from core.ordered_set import OrderedSet
from crdt.fact import FACT_BODY_SIZE_MAX, STREAM_SIZE_MAX, size_of

RESERVED_SIZE = STREAM_SIZE_MAX // 4
"""Bytes of the stream that a new fact must leave free."""


class Inventory(Component):
    """Maintains this host's facts about Docker containers."""

    def __init__(self, context: Context, tracker: Tracker) -> None:
        self._context = context
        self._tracker = tracker
        self._local = LocalContainers(context, tracker)
        self._changed: OrderedSet[str] = OrderedSet()
        self._left_out: OrderedSet[str] = OrderedSet()
        """The containers whose state or labels wait for room in the stream."""
        self._left_out_at_size = 0
        """The free bytes of the stream when a container was last left out."""
        inventory = context.facts.get(context.me, inventory_key(), InventoryRecord)
        self._said_docker_down = inventory is not None and inventory.is_docker_down
        self.changed: OrderedSet[str] = OrderedSet()
        """The containers whose facts the last call of `facts_changed` may have written or withdrawn."""

    @property
    def left_out(self) -> tuple[str, ...]:
        """The names of the containers for whose state the stream has no room."""
        missing = (self._tracker.containers.get(ident) for ident in self._left_out if self._published(ident) is None)
        return tuple(sorted(item.description.name for item in missing if item and item.description))

    def is_published(self, ident: str) -> bool:
        """Return whether a container has a fact of either kind."""
        return self._published(ident) is not None or ident in self._local.published

    def facts_changed(self) -> None:
        """Publish the containers whose descriptions or attachments have changed."""
        context = self._context
        self.changed = OrderedSet(self._local.update())
        self._changed.add_all(self._tracker.changed)
        if self._left_out and context.size_left > max(RESERVED_SIZE, self._left_out_at_size):
            self._changed.update(self._left_out)
        if context.size_left < EVICT_BELOW_SIZE:
            self._make_room()
        changed, self._changed = self._changed, OrderedSet()
        for ident in changed:
            self._publish(ident)
        self.changed.add_all(changed)
        if changed or self._said_docker_down != self._tracker.is_docker_down:
            self._write_version()

    def _publish(self, ident: str) -> None:
        container, before = self._tracker.containers.get(ident), self._published(ident)
        if container is None:
            record = None
        elif container.description is not None and container.description.state != UNKNOWN:
            record = self._record(container, container.description)
        else:
            record = before and _kept(before, container, self._tracker.network_owner(ident))
        if record is not None and not (record.holders or record.networks):
            shared_labels.withdraw(self._context, ident)
        self._write(ident, before, record)

    def _record(self, container: Container, description: Description) -> ContainerRecord | None:
        """Publish or withdraw the labels of a container, and return its fact; None if it needs none."""
        context, attached, domain = self._context, container.attachments, self._context.config.domain
        owner = self._tracker.network_owner(description.id)
        networks = _networks(container if attached or owner is None or description.state == STOPPED else owner)
        is_connected = bool(attached or networks)
        reserved = _reserved(container, description, domain) if attached or description.is_member else ()
        if not (is_connected or reserved or _has_outcome(container, description, owner)):
            return None
        others = [
            item
            for item in container.endpoints
            if attached and not item.is_ours and item.holder not in attached and (item.cidr or item.has_gateway)
        ]
        is_single = len(attached) == 1 and not _has_named(container)
        return ContainerRecord(
            name=description.name,
            state=container.state if is_connected else STOPPED,
            project=description.project,
            service=description.service,
            group=group_of(description, domain),
            reserved=reserved,
            has_volume=description.has_volume,
            other_networks=tuple(f"{item.network} {item.cidr}".rstrip() for item in others),
            default_route=next((item.network for item in others if item.has_gateway), ""),
            sharing=shared_labels.share(context, description) if is_connected else DISABLED,
            at_ms=context.at.wall_ms,
            holders=tuple(attached),
            addresses=_addresses(container),
            networks=() if is_single else networks,
            network=_custom_network(container) if is_single else "",
            needs=needed_names(description, domain) if is_connected else (),
            image=image_digest(description.image) if is_connected and description.image else "",
            has_succeeded=container.runs.has_succeeded,
            is_crash_looping=container.runs.is_crash_looping,
            is_replicated=description.is_replicated,
            exposed=description.exposed if is_connected else (),
            exit_code=description.exit_code or 0,
            has_crashed=container.runs.has_crashed,
        )

    def _write(self, ident: str, before: ContainerRecord | None, record: ContainerRecord | None) -> None:
        context, key = self._context, container_key(ident)
        self._left_out.discard(ident)
        if record is not None and record.sharing == NO_ROOM:
            self._retry_later(ident)
        if record is None:
            self._delete(ident)
        elif before is None or replace(before, at_ms=record.at_ms) != record:
            change = put(key, record)
            reserved = EVICT_BELOW_SIZE if is_declared(context, record.project) else RESERVED_SIZE
            has_room = context.room if before is not None else context.size_left - size_of(change) >= reserved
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
        records = context.facts.of(context.me, ContainerRecord)
        for key, record in sorted(records, key=lambda it: (is_declared(context, it[1].project), bool(it[1].holders))):
            if missing <= 0:
                return
            missing -= size_of(put(key, record))
            self._leave_out(read_container_key(key))
            self.changed.add(read_container_key(key))

    def _leave_out(self, ident: str) -> None:
        self._delete(ident)
        self._retry_later(ident)

    def _retry_later(self, ident: str) -> None:
        self._left_out[ident], self._left_out_at_size = None, self._context.size_left

    def _write_version(self) -> None:
        """Declare that the running version maintains the facts. The first call is in the agent's first commit."""
        context = self._context
        self._said_docker_down = self._tracker.is_docker_down
        record = InventoryRecord(context.config.version, self._said_docker_down)
        before = context.facts.get(context.me, inventory_key(), InventoryRecord)
        is_needed = self._local.published or context.facts.of(context.me, ContainerRecord)
        if before != record and (is_needed or record.is_docker_down or (before is not None and before.is_docker_down)):
            context.write(put(inventory_key(), record))

    def _delete(self, ident: str) -> None:
        shared_labels.withdraw(self._context, ident)
        if self._published(ident) is not None:
            self._context.write(gone(container_key(ident), ContainerRecord))

    def _published(self, ident: str) -> ContainerRecord | None:
        return self._context.facts.get(self._context.me, container_key(ident), ContainerRecord)


def _kept(before: ContainerRecord, container: Container, owner: Container | None) -> ContainerRecord | None:
    """Return the fact of an earlier run, without the attachments that have gone since; None if it is not needed."""
    usable = _addresses(container if container.attachments or owner is None else owner)
    networks = tuple(text for text in before.networks if text.rpartition(" ")[2] in usable)
    record = replace(before, holders=tuple(container.attachments), addresses=_addresses(container), networks=networks)
    if record.holders or networks:
        return record
    return replace(record, state=STOPPED, needs=()) if record.reserved or record.has_succeeded else None


def _has_outcome(container: Container, description: Description, owner: Container | None) -> bool:
    """Return whether a member, or a member's sidecar, is a completed Compose job or in a crash loop."""
    is_member = ((owner.description if owner else None) or description).is_member
    return is_member and (
        container.runs.is_crash_looping or (container.runs.has_succeeded and bool(description.service))
    )


def _custom_network(container: Container) -> str:
    names = (item.network for item in container.endpoints if item.holder in container.attachments)
    return next((name for name in names if name != DOCKER_NETWORK), "")


def _reserved(container: Container, description: Description, domain: str) -> tuple[str, ...]:
    """Return `ContainerRecord.reserved`. A container that is only on named networks has no names in the domain."""
    ours = [(item, container.named_network(item)) for item in container.endpoints]
    named = [
        f"{description.service.lower()}.{network_label(name)}." for _, name in ours if name and description.service
    ]
    flat = [item for item, name in ours if item.is_ours and not name]
    if any(name for _, name in ours) and not flat and description.id not in container.attachments:
        return tuple(named)
    return (*reserved_names(description, domain, [alias for item in flat for alias in item.aliases]), *named)


def _has_named(container: Container) -> bool:
    return any(map(container.named_network, container.endpoints))


def _addresses(container: Container) -> tuple[str, ...]:
    return tuple(cidr for record in container.attachments.values() for cidr in record.addresses)


def _networks(container: Container) -> tuple[str, ...]:
    """Return `ContainerRecord.networks`. A single attachment is listed under `weave`, unless its network is named."""
    attached = container.attachments
    names = {item.holder: item.network for item in container.endpoints if len(attached) > 1 or _has_named(container)}
    return tuple(
        f"{record.network or names.get(holder, DOCKER_NETWORK)} {cidr}"
        for holder, record in attached.items()
        for cidr in record.addresses
    )

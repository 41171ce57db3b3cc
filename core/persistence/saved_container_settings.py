"""Remembers the addresses and DNS names that a user added to a Docker container, and restores them on restart.

A restarted Docker container keeps its ID. Its automatic addresses are requested again at startup; this module covers
what `weave attach` and `weave dns-add` added while it was running. An address is saved in the same commit that assigns
it, so nothing is lost if the container's exit is missed. Names are saved when the container exits, because the DNS
records themselves are stored until then. `weave detach`, `weave dns-remove` and `docker rm` delete the saved entries.

A host that does not watch Docker never learns that a container was removed, so only the latest `ENDED_MAX` entries for
exited containers are kept.
"""

import re
from collections.abc import Collection, Iterator
from dataclasses import replace

from core.context import Context
from core.facts.keys import attachment_key, container_key, kept_key, read_attachment_key
from core.facts.types import AttachmentRecord, Body, ContainerRecord, KeptRecord, NameRecord, gone, parse, put
from core.kernel.plan import AttachmentId
from core.ordered_set import OrderedSet
from core.types import MAC, Address, Cidr, cidr_of

DOCKER_ID = re.compile("[0-9a-f]{64}")
"""A Docker container ID. Only Docker containers restart under the same ID; namespaces and processes do not."""
ENDED_MAX = 256
"""The maximum number of facts about exited containers, which are replicated to all hosts."""


class KeptForRestart:
    """Reads and writes `KeptRecord` facts. It is stateless, so each component can have its own instance."""

    def __init__(self, context: Context) -> None:
        self._context = context

    # Interfaces.

    def keep_addresses(
        self, attachment: AttachmentId, record: AttachmentRecord, added: Collection[str], mac: str
    ) -> None:
        """Save the addresses that a user has just added to an interface. `record` already includes them.

        `mac` is the requested MAC address, or empty if none was requested.
        """
        if not added or not DOCKER_ID.fullmatch(attachment[0]):
            return
        before = self.interface(attachment)
        addresses = tuple(dict.fromkeys((*(() if before is None else before.addresses), *added)))
        mac = mac or ("" if before is None else before.mac)
        self._keep_interface(attachment, replace(record, mac=mac, addresses=addresses, netns=""))

    def drop_addresses(self, attachment: AttachmentId, addresses: Collection[str]) -> None:
        """Forget addresses that a user has removed from an interface, together with their DNS names."""
        bare = [cidr_of(text).address for text in addresses]
        for kept, name in tuple(self.names(attachment[0])):
            if kept.is_own and isinstance(name, NameRecord) and name.address in bare:
                self.drop(kept)
        record = self.interface(attachment)
        if record is None or not any(text in addresses for text in record.addresses):
            return
        left = tuple(text for text in record.addresses if text not in addresses)
        if left:
            self._keep_interface(attachment, replace(record, addresses=left))
        else:
            self._context.write(gone(kept_key(attachment_key(*attachment)), KeptRecord))

    def restore(self, attachment: AttachmentId, before: AttachmentRecord | None) -> None:
        """Roll an interface's saved state back to what it was before a failed request."""
        if before == self.interface(attachment):
            return
        if before is None:
            self._context.write(gone(kept_key(attachment_key(*attachment)), KeptRecord))
        else:
            self._keep_interface(attachment, before)

    def interface(self, attachment: AttachmentId) -> AttachmentRecord | None:
        """Return an interface's saved addresses, multicast route and MAC address (empty if none was requested)."""
        kept = self._context.facts.get(self._context.me, kept_key(attachment_key(*attachment)), KeptRecord)
        record = None if kept is None else parse(kept.kind, kept.body)
        return record if isinstance(record, AttachmentRecord) else None

    def addresses(self, container: str) -> tuple[Address, ...]:
        """Return the saved addresses of a container."""
        records = (parse(kept.kind, kept.body) for _, kept in self._of(container))
        texts = (text for record in records if isinstance(record, AttachmentRecord) for text in record.addresses)
        return tuple(cidr_of(text).address for text in texts)

    def describe(self, container: str, netns: str) -> str:
        """Return what still has to be restored for a running container, or an empty string.

        The format is `MAC MULTICAST CIDR…`, with `-` for any MAC address, and without CIDRs if only names are missing.
        An address that another local container has taken in the meantime is omitted, because the most recent request
        would win it. This cannot happen to addresses in the allocator's range.
        """
        records = [parse(kept.kind, kept.body) for _, kept in self._of(container)]
        interface = next((record for record in records if isinstance(record, AttachmentRecord)), None)
        missing = () if interface is None else tuple(self._missing(container, netns, interface))
        if interface is None or not missing:
            return "- true" if any(self.names(container)) else ""
        # Facts of a previous incarnation come from neighbours, so they are not trusted.
        mac = interface.mac if MAC.fullmatch(interface.mac) else "-"
        return " ".join((mac, str(interface.multicast_route).lower(), *missing))

    # Names.

    def keep_name(self, container: str, key: str, record: Body, *, is_own: bool) -> None:
        """Save a name of an exited container if the stream has room. For `is_own`, see `KeptRecord`."""
        if self._context.room:
            self._write(container, key, record, is_own=is_own, ended_ms=self._context.at.wall_ms)

    def names(self, container: str) -> Iterator[tuple[KeptRecord, Body]]:
        """Yield the saved names of a container, or of all containers if `container` is empty."""
        for _, kept in self._of(container):
            record = parse(kept.kind, kept.body)
            if record is not None and not isinstance(record, AttachmentRecord):
                yield kept, record

    def drop(self, kept: KeptRecord) -> None:
        """Delete a kept fact."""
        self._context.write(gone(kept_key(kept.key), KeptRecord))

    def present(self, container: str, address: Address) -> Address | None:
        """Return a container's current equivalent of an earlier address: the same, one in the same subnet, or None."""
        # On the plugin's networks, a container is attached under the IDs of its endpoints.
        record = self._context.facts.get(self._context.me, container_key(container), ContainerRecord)
        cidrs = (*self._cidrs(container), *map(cidr_of, () if record is None else record.addresses))
        if any(cidr.address == address for cidr in cidrs):
            return address
        return next((cidr.address for cidr in cidrs if address in cidr.subnet), None)

    # Container lifecycle.

    def ended(self, container: str) -> None:
        """Mark a container as exited, and evict the oldest entries beyond `ENDED_MAX`."""
        for _, kept in self._of(container):
            if not kept.ended_ms:
                self._context.write(put(kept_key(kept.key), replace(kept, ended_ms=self._context.at.wall_ms)))
        exited = [kept for _, kept in self._of("") if kept.ended_ms]
        for kept in sorted(exited, key=lambda kept: (kept.ended_ms, kept.key))[: max(0, len(exited) - ENDED_MAX)]:
            self.drop(kept)

    def back(self, container: str) -> None:
        """Mark a container as running again, after its addresses have been restored as far as possible.

        A saved address is deleted if the container now has another one in the same subnet. Other missing addresses are
        retried at its next start.
        """
        cidrs = self._cidrs(container)
        for _, kept in self._of(container):
            record = parse(kept.kind, kept.body)
            if not isinstance(record, AttachmentRecord):
                continue
            wanted = tuple(map(cidr_of, record.addresses))
            left = [
                cidr for cidr in wanted if cidr in cidrs or not any(cidr.address in other.subnet for other in cidrs)
            ]
            record = replace(record, addresses=tuple(map(str, left)))
            if not left:
                self.drop(kept)
            elif kept.ended_ms or len(left) < len(wanted):
                self._write(container, kept.key, record, is_own=False, ended_ms=0)

    def containers(self) -> tuple[str, ...]:
        """Return the exited containers that have saved state."""
        return tuple(dict.fromkeys(kept.container for _, kept in self._of("") if kept.ended_ms))

    def removed(self, container: str) -> None:
        """Delete the saved state of a container that was removed."""
        if container:
            self.clear(container)

    def clear(self, container: str = "") -> None:
        """Delete the saved state of a container, or of all containers if `container` is empty."""
        for _, kept in self._of(container):
            self.drop(kept)

    # Internal.

    def _of(self, container: str) -> list[tuple[str, KeptRecord]]:
        records = self._context.facts.of(self._context.me, KeptRecord)
        return [(key, kept) for key, kept in records if container in ("", kept.container)]

    def _missing(self, container: str, netns: str, interface: AttachmentRecord) -> Iterator[str]:
        universe = self._context.config.universe
        present, taken = OrderedSet[str](), OrderedSet[Address]()
        for key, record in self._context.facts.of(self._context.me, AttachmentRecord):
            if read_attachment_key(key)[0] != container:
                taken.add_all(cidr_of(text).address for text in record.addresses)
            elif record.netns == netns:
                present.add_all(record.addresses)
        for text in interface.addresses:
            address = cidr_of(text).address
            is_managed = universe is not None and address in universe
            if text not in present and (is_managed or address not in taken):
                yield text

    def _cidrs(self, container: str) -> tuple[Cidr, ...]:
        attachments = self._context.facts.of(self._context.me, AttachmentRecord)
        own = (record for key, record in attachments if read_attachment_key(key)[0] == container)
        return tuple(cidr_of(text) for record in own for text in record.addresses)

    def _keep_interface(self, attachment: AttachmentId, record: AttachmentRecord) -> None:
        self._write(attachment[0], attachment_key(*attachment), record, is_own=False, ended_ms=0)

    def _write(self, container: str, key: str, record: Body, *, is_own: bool, ended_ms: int) -> None:
        change = put(key, record)
        assert change.body is not None, "it is written, not deleted"
        self._context.write(put(kept_key(key), KeptRecord(container, key, change.kind, change.body, is_own, ended_ms)))

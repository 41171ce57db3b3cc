"""Tracks the setup of each local container interface, and computes its desired kernel state.

An interface is first recorded in memory (by `core.attach.attachments`), then saved to disk, and then configured in the
kernel. Addresses must be on disk first, or a crash could leave an address in the kernel that the restarted agent does
not know about. Only the veth pair is created earlier (`begin`); it stays down and without addresses until then.
"""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from core.attach.address_conflicts import AddressConflicts
from core.attach.exposure import Exposure
from core.attach.interface_settings import InterfaceSettings, with_link_settings
from core.attach.requests import PendingDetach
from core.attach.status import AttachmentStatus
from core.context import Context
from core.events import AttachRequested
from core.facts.keys import attachment_key, read_attachment_key
from core.facts.types import AttachmentRecord, gone, parse, put
from core.kernel.desired_interfaces import attachment_objects, host_side_ifname
from core.kernel.ifnames_and_macs import mac_of
from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import (
    ContainerAddress,
    ContainerLinkUp,
    ContainerVeth,
    KernelObject,
    LibnetworkVeth,
    Refused,
    Verb,
)
from core.kernel.plan import EXPOSED, AttachmentId, attachment_of
from core.kernel.reconciler import Reconciler
from core.policy.dns_confinement import DnsConfinement
from core.policy.enforcement import Enforcement
from core.types import Address, Cidr, Subnet, cidr_of
from crdt.fact import Origin

FactPosition = tuple[Origin, int]
"""The stream of a fact and its number in it."""


class Interfaces:
    """The interfaces of this host. `latest` may not be on disk yet; `durable` is, and is not about to be deleted."""

    def __init__(
        self,
        context: Context,
        reconciler: Reconciler,
        conflicts: AddressConflicts,
        exposure: Exposure,
        policy: Enforcement,
        dns_confinement: DnsConfinement,
    ) -> None:
        self._context = context
        self._reconciler = reconciler
        self._conflicts = conflicts
        self._exposure = exposure
        self.policy = policy
        self._dns_confinement = dns_confinement
        self.settings = InterfaceSettings(context)
        self._outdated: dict[AttachmentId, tuple[FactPosition, AttachmentRecord | None]] = {}
        """The records on disk from which addresses are about to be deleted, with what remains of them."""
        self.detaching: dict[AttachmentId, PendingDetach] = {}
        """Interfaces whose addresses are being removed. `Attachments` maintains this map."""
        self._in_progress: dict[AttachmentId, ContainerVeth] = {}
        """The veth pairs of new interfaces whose records are not on disk yet."""

    # The facts, and the journal.

    def latest(self, attachment: AttachmentId) -> AttachmentRecord | None:
        """Return the newest record of an interface, on disk or not."""
        return self._context.facts.get(self._context.me, attachment_key(*attachment), AttachmentRecord)

    def every(self, attachments: Iterable[AttachmentId] | None = None) -> Iterator[tuple[str, str, AttachmentRecord]]:
        """Yield container, interface and newest record, of all attachments or some."""
        if attachments is not None:
            yield from (
                (*attachment, record) for attachment in attachments if (record := self.latest(attachment)) is not None
            )
            return
        for key, record in self._context.facts.of(self._context.me, AttachmentRecord):
            yield *read_attachment_key(key), record

    def durable(self, attachment: AttachmentId) -> AttachmentRecord | None:
        """Return the record of an interface that is on disk, without what is about to be deleted.

        A container or an address that comes back at once may get the same record as before. That record is not on disk
        yet: the deletion of the earlier one comes first.
        """
        found, outdated = self._find(attachment), self._outdated.get(attachment)
        if found is None:
            return None
        if outdated is not None and outdated[0] == found[0]:
            return outdated[1]
        self._outdated.pop(attachment, None)
        return found[1]

    def reduce(self, attachment: AttachmentId, record: AttachmentRecord) -> None:
        """Write an interface's record with fewer addresses. From now on, the journal's other addresses are ignored."""
        found, durable = self._find(attachment), self.durable(attachment)
        if found is not None and durable is not None:
            left = tuple(text for text in durable.addresses if text in record.addresses)
            self._outdated[attachment] = (found[0], replace(durable, addresses=left))
        self._context.write(put(attachment_key(*attachment), record))

    def forget(self, attachment: AttachmentId) -> None:
        """Delete an interface's record. From now on, the copy in the journal is ignored."""
        record = self._find(attachment)
        if record is not None:
            self._outdated[attachment] = (record[0], None)
        self._context.write(gone(attachment_key(*attachment), AttachmentRecord))
        self.settings.forget(attachment)

    def settle(self) -> None:
        """Forget the deletions that have reached the disk."""
        for attachment in tuple(self._outdated):
            self.durable(attachment)

    # The kernel.

    def begin(self, event: AttachRequested, wanted: Iterable[Cidr | Subnet]) -> None:
        """Start creating a new interface's veth pair while its addresses are being allocated and saved.

        The pair stays down and without addresses, so the next run removes it if the agent exits now.
        """
        attachment = (event.container, event.ifname)
        if not event.netns or attachment == EXPOSED or self.latest(attachment) is not None:
            return
        # The pair depends on the subnets, and not on the addresses in them.
        mac, cidrs = event.mac or self.mac_of(attachment), tuple(map(str, wanted))
        record = AttachmentRecord(mac, cidrs, event.netns, event.multicast_route, "attach", self._context.at.wall_ms)
        for item in attachment_objects(self._context.config, *attachment, record):
            if isinstance(item, ContainerVeth):
                self._in_progress[attachment] = (
                    item if event.settings is None else with_link_settings(item, event.settings)
                )
                self._reconciler.dirty(attachment, is_awaited=True)

    def abandon(self, attachment: AttachmentId) -> None:
        """Remove the veth pair of a failed request."""
        if self._in_progress.pop(attachment, None) is not None:
            self._reconciler.dirty(attachment)

    def records(self, attachments: Iterable[AttachmentId] | None = None) -> Iterator[tuple[str, str, AttachmentRecord]]:
        """Yield container, interface and desired record: the durable state without the addresses being detached."""
        for container, ifname, present in self.every(attachments):
            record = self._wanted((container, ifname), present)
            if record is not None:
                yield container, ifname, record

    def addresses_of(self, container: str) -> tuple[Address, ...]:
        """Return the addresses that a container's interfaces have or are about to get."""
        own = [(self.detaching.get(item[:2]), item[2]) for item in self.every() if item[0] == container]
        texts = [text for gone, record in own for text in record.addresses if not (gone and text in gone.addresses)]
        return tuple(dict.fromkeys(cidr_of(text).address for text in texts))

    def desired(self, attachments: Collection[AttachmentId] | None = None) -> Iterator[KernelObject]:
        """Yield what the kernel should hold for all attachments or some."""
        for container, ifname, record in self.records(attachments):
            self._in_progress.pop((container, ifname), None)
            yield from self._objects((container, ifname), record)
        yield from (pair for key, pair in self._in_progress.items() if attachments is None or key in attachments)

    def is_up(self, attachment: AttachmentId, record: AttachmentRecord) -> bool:
        """Return whether the kernel has everything that belongs to a record."""
        return not self._context.config.datapath or all(map(self._reconciler.has, self._objects(attachment, record)))

    def has_configured(self, attachment: AttachmentId, record: AttachmentRecord, requested: Iterable[Cidr]) -> bool:
        """Return whether a record is on disk, and the kernel has everything that belongs to it.

        Addresses that other containers have taken may be missing, unless they are `requested`.
        """
        wanted = self._wanted(attachment, record) if self.durable(attachment) == record else None
        if wanted is None or any(str(cidr) not in wanted.addresses for cidr in requested):
            return False
        return self.is_up(attachment, wanted)

    def kernel_state(self, attachment: AttachmentId) -> AttachmentRecord | None:
        """Return an attachment with the addresses that the kernel has; None while its interface is not up."""
        present = self.latest(attachment)
        record = None if present is None else self._wanted(attachment, present)
        if record is None:
            return None
        lacking = [item for item in self._objects(attachment, record) if not self._reconciler.has(item)]
        if any(isinstance(item, ContainerLinkUp | LibnetworkVeth) for item in lacking):
            return None
        missing = {item.cidr: None for item in lacking if isinstance(item, ContainerAddress | BridgeAddress)}
        return replace(record, addresses=tuple(text for text in record.addresses if text not in missing))

    def has_left_kernel(self, attachment: AttachmentId, removal: PendingDetach) -> bool:
        """Return whether the kernel has removed all the addresses that are being detached."""
        config, record, lacks = self._context.config, self.latest(attachment), self._reconciler.lacks
        if not config.datapath:
            return True
        if attachment == EXPOSED:
            return all(lacks(("exposed", config.bridge, text)) for text in removal.addresses)
        if record is not None and not record.netns:
            return lacks(("pair", *attachment))
        if record is None or all(text in removal.addresses for text in record.addresses):
            return lacks(("endpoint", *attachment))
        return all(lacks(("address", *attachment, text)) for text in removal.addresses)

    def refusal_of(self, attachment: AttachmentId, record: AttachmentRecord) -> Refused | None:
        """Return why the kernel refused one of an attachment's objects; None if it refused none.

        A refusal counts only if the object is still wanted: it may be about an earlier namespace of the container.
        """
        failures = [failure for failure in self._reconciler.failures if isinstance(failure.result, Refused)]
        wanted = tuple(self._objects(attachment, record)) if failures else ()
        for failure in failures:
            op = failure.op
            is_of_now = op.verb is Verb.REMOVE or op.object in wanted
            if isinstance(failure.result, Refused) and attachment_of(op.object) == attachment and is_of_now:
                return failure.result
        return None

    def mac_of(self, attachment: AttachmentId) -> str:
        """Return the MAC address that this host assigns to an interface."""
        return str(self._context.me) if attachment == EXPOSED else mac_of(self._context.me, *attachment)

    # Status.

    def describe(self) -> tuple[AttachmentStatus, ...]:
        """Return what status and report show."""
        return tuple(self._status((container, ifname), record) for container, ifname, record in self.every())

    def _status(self, attachment: AttachmentId, record: AttachmentRecord) -> AttachmentStatus:
        is_up = self.is_up(attachment, record)
        holder, waits_for = ("", "") if is_up else self._down_reason(attachment, record)
        return AttachmentStatus(
            container=attachment[0],
            ifname=attachment[1],
            mac=record.mac,
            addresses=record.addresses,
            netns=record.netns,
            host_ifname=host_side_ifname(self._context.config, attachment),
            is_up=is_up,
            waits_for=waits_for,
            rival=holder,
        )

    def _down_reason(self, attachment: AttachmentId, record: AttachmentRecord) -> tuple[str, str]:
        """Return the conflicting holder of one of its addresses, if any, and the reason why the attachment is not
        up."""
        for text in record.addresses if attachment != EXPOSED else ():
            holder = self._conflicts.rival(attachment, cidr_of(text).address)
            if holder:
                return holder, f"{text} is in use by {holder}; detach it there"
        if self.durable(attachment) is None:
            return "", "it has not been saved to the journal yet"
        failures = self._reconciler.failures
        errors = (failure.result.why for failure in failures if attachment_of(failure.op.object) == attachment)
        return "", next(errors, "the kernel has not been configured yet")

    # Internal.

    def _wanted(self, attachment: AttachmentId, present: AttachmentRecord) -> AttachmentRecord | None:
        """Return the record that the kernel should follow; see `records`."""
        removal, record = self.detaching.get(attachment), self.durable(attachment)
        if record is None or (removal is not None and not record.netns):
            return None
        # Addresses being detached are no longer desired, even before their deletion is on disk.
        leaving = () if removal is None else removal.addresses
        left = tuple(text for text in record.addresses if text in present.addresses and text not in leaving)
        if record.netns and attachment != EXPOSED:
            left = tuple(text for text in left if not self._conflicts.rival(attachment, cidr_of(text).address))
        return replace(record, addresses=left)

    def _objects(self, attachment: AttachmentId, record: AttachmentRecord) -> Iterable[KernelObject]:
        if attachment == EXPOSED:
            return self._exposure.objects(record)
        objects = attachment_objects(self._context.config, *attachment, record)
        return self.policy.applied(self._dns_confinement.applied(self.settings.applied(objects)))

    def _find(self, attachment: AttachmentId) -> tuple[FactPosition, AttachmentRecord] | None:
        stream = self._context.store.stream(self._context.facts.me)
        fact = None if stream is None else stream.get(attachment_key(*attachment))
        record = None if fact is None or fact.body is None else parse(fact.kind, fact.body)
        if stream is None or fact is None or not isinstance(record, AttachmentRecord):
            self._outdated.pop(attachment, None)
            return None
        return (stream.origin, fact.seq), record

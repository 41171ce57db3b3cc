"""Adopts orphans: container interfaces that exist in the kernel, but of which the agent has no record.

Orphans appear when the agent's database was lost or rolled back while containers kept running, and when `weave import`
takes over a host from Weave Net. At startup, this module claims each orphan's addresses before the allocator serves any
other request, and records the interface as attached. If an address now belongs to another container, the interface is
removed instead.

Source: Weave Net also reclaims the addresses on its bridge at startup.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from core.attach.attachments import Attachments
from core.attach.exposure import HOST_NETNS
from core.attach.gratuitous_arp import GratuitousArp
from core.attach.interface_settings import InterfaceSettings
from core.attach.interfaces import Interfaces
from core.component import Component
from core.context import Context
from core.events import ContainerGone, KernelDumped, Persisted
from core.facts.causes import Cause, Mark, Reason
from core.facts.keys import attachment_key, closed_key, unmasked_key
from core.facts.types import AttachmentRecord, ClosedRecord, UnmaskedRecord, put
from core.ipam.allocation.allocator import Allocator
from core.ipam.allocation.delayed_release import adopted_endpoint_ident
from core.ipam.allocation.pending_allocations import Callback
from core.kernel.desired_interfaces import MULTICAST
from core.kernel.nat_objects import BridgeAddress, NatRules
from core.kernel.objects import ContainerAddress, ContainerRoute, ContainerVeth, KernelObject, LibnetworkVeth
from core.kernel.plan import EXPOSED, AttachmentId, attachment_of
from core.kernel.scope import EVERYTHING
from core.log_level import LogLevel
from core.ordered_set import OrderedSet
from core.persistence.previous_incarnations import has_recovered
from core.types import Cidr, cidr_of

WHY = Reason(Cause.ATTACH, (Mark.FOUND,))
"""The cause that is written into the facts of adopted addresses and attachments."""


@dataclass(frozen=True, slots=True)
class Orphan:
    """An interface without a record."""

    pair: ContainerVeth | LibnetworkVeth | None
    """The veth pair; None for an exposed host."""
    objects: tuple[KernelObject, ...]
    """All its kernel objects, as they were observed."""

    @property
    def addresses(self) -> tuple[str, ...]:
        if isinstance(self.pair, LibnetworkVeth):
            return self.pair.addresses
        return tuple(item.cidr for item in self.objects if isinstance(item, ContainerAddress | BridgeAddress))

    @property
    def netns(self) -> str:
        """Path of the network namespace; empty for an interface that libnetwork has taken."""
        if self.pair is None:
            return HOST_NETNS
        return "" if isinstance(self.pair, LibnetworkVeth) else self.pair.netns

    @property
    def unmasked(self) -> tuple[str, ...]:
        """Exposed subnets without masquerading."""
        edges = (item for item in self.objects if isinstance(item, NatRules))
        return tuple(subnet for edge in edges for subnet in edge.networks if subnet not in edge.masqueraded)

    @property
    def closed(self) -> tuple[str, ...]:
        """Subnets in which the host has an address without exposing them."""
        return tuple(subnet for edge in self.objects if isinstance(edge, NatRules) for subnet in edge.closed)


class Orphans(Component):
    """Finds and adopts orphans, once after each start.

    Adoption waits until the agent has recovered its earlier records from the neighbouring hosts, and an orphan is left
    untouched meanwhile. The host's own addresses (`weave expose`) are adopted like those of a container.

    The addresses of an interface that Docker's libnetwork manages are not claimed, because Docker leases them under IDs
    other than the container's. Only a host that was migrated from Weave Net claims them, on Docker's behalf.
    """

    def __init__(
        self,
        context: Context,
        allocator: Allocator,
        attachments: Attachments,
        interfaces: Interfaces,
        gratuitous_arp: GratuitousArp,
    ) -> None:
        self._context = context
        self._allocator = allocator
        self._attachments = attachments
        self._interfaces = interfaces
        self._gratuitous_arp = gratuitous_arp
        self._is_imported = context.config.seed.is_imported
        self._orphans: dict[AttachmentId, Orphan] | None = None if context.config.datapath else {}
        """Orphans that are not on disk as attachments yet; None before the first dump."""
        self._ended_containers: OrderedSet[str] = OrderedSet()
        """Containers that have ended before the first dump."""
        context.has_claimed = not context.config.datapath

    def kernel_dumped(self, event: KernelDumped) -> None:
        """Record the orphans in the first dump, and forget those that are missing from a later one.

        Two restrictions keep adoption safe:
        - Only the first full dump is searched. In a later dump, an interface without a record is being removed.
        - The interface must have been created under this host's peer name. Its MAC address shows this, because it is
          derived from the peer name. libnetwork's interfaces and hosts that were migrated from Weave Net are exempt,
          because their MAC addresses were chosen elsewhere.
        """
        if not (event.of or EVERYTHING).is_everything:
            return
        parts: dict[AttachmentId, list[KernelObject]] = {}
        for item in event.objects:
            attachment = attachment_of(item)
            if attachment is not None:
                parts.setdefault(attachment, []).append(item)
        if self._orphans is not None:
            for attachment in [attachment for attachment in self._orphans if attachment not in parts]:
                del self._orphans[attachment]
                self._allocator.cancel_wait(_key(attachment))
            return
        self._orphans = {}
        for attachment, items in parts.items():
            for item in items:
                if not isinstance(item, ContainerVeth | LibnetworkVeth) or attachment[0] in self._ended_containers:
                    continue
                if (
                    self._is_imported
                    or isinstance(item, LibnetworkVeth)
                    or item.mac == self._interfaces.mac_of(attachment)
                ):
                    self._orphans[attachment] = Orphan(item, tuple(items))
            if attachment == EXPOSED:
                self._orphans[attachment] = Orphan(None, tuple(items))
        self._ended_containers.clear()

    def container_gone(self, event: ContainerGone) -> None:
        """Forget the orphans of a container that has exited, so that they are not adopted."""
        container = event.container
        if self._orphans is None:
            self._ended_containers.add(container)
            return
        for attachment in [attachment for attachment in self._orphans if attachment[0] == container]:
            del self._orphans[attachment]
            self._allocator.cancel_wait(_key(attachment))
            self._context.kernel.dirty()

    def facts_changed(self) -> None:
        """Claim the orphans when our own facts are complete, so that no record can be missing."""
        if self._context.has_claimed or self._orphans is None or not has_recovered(self._context):
            return
        for attachment, orphan in tuple(self._orphans.items()):
            is_handed = isinstance(orphan.pair, LibnetworkVeth)
            if self._attachments.is_known(attachment) or not (orphan.addresses or is_handed):
                del self._orphans[attachment]
                continue
            if is_handed:
                self._claim_for_docker(orphan)
                self._claimed(attachment, orphan)(())
                continue
            self._context.mark("strays.found")
            cidrs = tuple(cidr_of(text) for text in orphan.addresses)
            self._allocator.claim_in_use(_key(attachment), attachment[0], cidrs, self._claimed(attachment, orphan), WHY)
        # This must follow the loop, or the addresses of the next orphan could be allocated to other containers.
        self._context.has_claimed = True
        # From now on the reconciler may remove what has no record.
        self._context.kernel.dirty()

    def awaits_adoption(self, attachment: AttachmentId) -> bool:
        """Return whether Weave Net may have created an interface that has no record yet. A request would replace it."""
        is_orphan = self._orphans is None or attachment in self._orphans
        is_kept_out = self._context.rejection and not self._context.in_sync
        return self._is_imported and is_orphan and not is_kept_out and not self._attachments.is_known(attachment)

    def objects(self, attachments: tuple[AttachmentId, ...] | None = None) -> Iterator[KernelObject]:
        """Yield the objects of all orphans or some. They stay as they are until their attachment is on disk."""
        for attachment, orphan in (self._orphans or {}).items():
            if self._context.has_claimed and (attachments is None or attachment in attachments):
                yield from orphan.objects

    def persisted(self, _event: Persisted) -> None:
        """Forget the orphans whose attachment is on disk now."""
        if self._orphans:
            for container, ifname, _ in self._interfaces.records(tuple(self._orphans)):
                del self._orphans[container, ifname]
                if self._is_imported:
                    self._gratuitous_arp.adopted((container, ifname))

    def _claim_for_docker(self, orphan: Orphan) -> None:
        """Claim the addresses that Weave Net has allocated to an endpoint of a Docker network."""

        def claimed(result: tuple[Cidr, ...] | str) -> None:
            if isinstance(result, str):
                self._context.log(LogLevel.WARNING, f"an address on a Docker network may be in use twice: {result}")

        for cidr in map(cidr_of, orphan.addresses if self._is_imported else ()):
            if self._allocator.leases.at(cidr.address) is None:
                holder = adopted_endpoint_ident(cidr.address)
                self._allocator.claim_in_use(f"stray/{holder}", holder, (cidr,), claimed, WHY)

    def _claimed(self, attachment: AttachmentId, orphan: Orphan) -> Callback:
        def claimed(result: tuple[Cidr, ...] | str) -> None:
            assert self._orphans is not None, "something was found"
            container, ifname = attachment
            what = f"{ifname} of {container} with {' '.join(orphan.addresses)}"
            if isinstance(result, str):
                self._orphans.pop(attachment, None)
                self._context.kernel.dirty()
                self._context.mark("strays.refused")
                text = f"removing unknown interface {what}: {result}; attach the container"
                self._context.log(LogLevel.WARNING, f"{text} again to get a new address")
                return
            has_route = any(isinstance(obj, ContainerRoute) and obj.destination == MULTICAST for obj in orphan.objects)
            at_ms = self._context.at.wall_ms
            mac = self._interfaces.mac_of(attachment) if orphan.pair is None else orphan.pair.mac
            record = AttachmentRecord(mac, orphan.addresses, orphan.netns, has_route, WHY.stored, at_ms)
            self._context.write(put(attachment_key(*attachment), record))
            InterfaceSettings(self._context).adopt(attachment, orphan.objects)
            for subnet in orphan.unmasked:
                self._context.write(put(unmasked_key(subnet), UnmaskedRecord(subnet, at_ms)))
            for subnet in orphan.closed:
                self._context.write(put(closed_key(subnet), ClosedRecord(subnet, at_ms)))
            self._context.log(LogLevel.INFO, f"adopted existing interface {what}, which was not in the journal")

        return claimed


def _key(attachment: AttachmentId) -> str:
    return f"stray/{attachment[0]}/{attachment[1]}"

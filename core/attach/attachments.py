"""Handles requests to attach containers to the network and to detach them.

This module allocates the addresses and saves a record of the container's interface. The reconciler
(`core.kernel.reconciler`) then makes the kernel match that record. The order of the steps prevents two containers from
having the same address at once:
- Attach: allocate the addresses, save the record, update the kernel, and respond.
- Detach: update the kernel, delete the record, and only then release the addresses.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace

from core.attach.address_conflicts import AddressConflicts
from core.attach.exposure import Exposure
from core.attach.gratuitous_arp import GratuitousArp
from core.attach.interfaces import Interfaces
from core.attach.requests import (
    PendingAttach,
    PendingDetach,
    busy,
    check_limits,
    conflict_of,
    detach_problem_of,
    exceeds_address_limit,
    parse_addresses,
    problem_of,
    select_addresses,
)
from core.component import Component
from core.context import Context
from core.dns.registry import Registry
from core.events import (
    AttachRequested,
    ContainerGone,
    DetachRequested,
    KernelDumped,
    LookupSavedSettings,
    OpsDone,
    Persisted,
    RequestCancelled,
    SetNames,
)
from core.facts.keys import attachment_key, read_attachment_key
from core.facts.types import NAMES, AttachmentRecord, put
from core.ipam.allocation.allocator import Allocator
from core.ipam.allocation.pending_allocations import Callback
from core.kernel.ifnames_and_macs import mac_of_address
from core.kernel.objects import LibnetworkVeth
from core.kernel.plan import EXPOSED, AttachmentId, attachment_of
from core.kernel.reconciler import Reconciler
from core.kernel.scope import EVERYTHING
from core.log_level import LogLevel
from core.networks.addresses import NetworkAddresses
from core.ordered_set import OrderedSet
from core.persistence.saved_container_settings import KeptForRestart
from core.policy.workloads import Workloads, workload_of
from core.types import Address, Cidr, RequestId, cidr_of

REQUESTS_MAX = 1024
"""The maximum number of concurrent attach requests."""
IS_RESET = "this host is being reset"
TIMER = "attachments/patience"
REJECT_AFTER_MS = 3_000
"""How long a request waits before it is rejected, if the network does not admit this host."""


class Attachments(Component):
    """Requests that change the interfaces of this host's containers.

    Requests are atomic: one that fails leaves the previous state. See `cancelled` for clients that disconnect. Pending
    requests exist only in memory, so after a crash an interface is either fully attached or not attached at all.
    """

    timers = (TIMER,)

    def __init__(
        self,
        context: Context,
        allocator: Allocator,
        names: Registry,
        reconciler: Reconciler,
        interfaces: Interfaces,
        exposure: Exposure,
        conflicts: AddressConflicts,
        gratuitous_arp: GratuitousArp,
        workloads: Workloads,
        networks: NetworkAddresses,
    ) -> None:
        self._context = context
        self._allocator = allocator
        self._names = names
        self._reconciler = reconciler
        self._interfaces = interfaces
        self._exposure = exposure
        self._address_conflicts = conflicts
        self._gratuitous_arp = gratuitous_arp
        self._workloads = workloads
        self._networks = networks
        self._attaching: dict[AttachmentId, PendingAttach] = {}
        self._detaching = interfaces.detaching
        self.kept = KeptForRestart(context)
        self._on_all_detached: Callable[[], None] | None = None
        self._is_timer_set = False

    # Requests.

    def attach(self, event: AttachRequested) -> None:
        """Attach an interface, or add addresses to one that is attached.

        The container's workload metadata (namespace, name, labels and named ports) is published at once. Policies need
        it before the interface comes up, and label updates must find it while the request waits for an address. If the
        metadata is rejected, so is the request.
        """
        workload = None if event.workload is None else replace(event.workload, container=event.container)
        problem = self._context.excess() or problem_of(event)
        problem = problem or ("" if workload is None else self._workloads.why_refused(workload))
        attachment = (event.container, event.ifname)
        self._preempt(attachment, event)
        record = self._interfaces.latest(attachment)
        problem = problem or (busy(event) if self._is_busy(attachment) else conflict_of(event, record))
        if not problem and record is None and event.netns:
            problem = self._interfaces.policy.why_unenforceable(event.container, workload)
        if not problem and len(self._attaching) >= REQUESTS_MAX:
            problem = f"too many attach requests in progress (limit {REQUESTS_MAX}); try again later"
        if self._on_all_detached is not None:
            problem = IS_RESET
        if problem:
            self._context.refuse(event.request, problem)
            return
        try:
            wants_interface = bool(event.netns or event.addresses)
            subnets, cidrs = parse_addresses(self._context.config, event.addresses) if wants_interface else ((), ())
            check_limits(attachment, () if record is None else record.addresses, subnets, cidrs)
        except ValueError as error:
            self._context.refuse(event.request, str(error))
            return
        if workload is not None:
            self._workloads.write(workload)
        pending = PendingAttach(event, subnets, cidrs, self._allocator.held(event.container))
        self._attaching[attachment] = pending
        self._interfaces.begin(event, (*cidrs, *subnets))
        # Docker's libnetwork allocates the addresses of its own interfaces, so they are not claimed here.
        universe = self._context.config.universe if event.netns else None
        inside = () if universe is None else tuple(cidr for cidr in cidrs if cidr.address in universe)
        if event.network:
            self._networks.wait_for(_key(event.request), event.network, self._on_allocated(pending), event.position)
        elif inside:
            self._allocator.wait_for_claim(_key(event.request), event.container, inside, self._on_claimed(pending))
        else:
            self._on_claimed(pending)(())
        self._set_timer()

    def detach(self, event: DetachRequested) -> None:
        """Remove addresses from an interface, and delete the interface together with its last address."""
        attachment = (event.container, event.ifname)
        self._preempt(attachment, event)
        record = self._interfaces.latest(attachment)
        # An exited container regains its saved addresses at its next start, unless they are detached now.
        kept = self.kept.interface(attachment) if record is None else None
        problem = (
            busy(event) if self._is_busy(attachment) else "" if kept is not None else detach_problem_of(event, record)
        )
        if problem:
            self._context.refuse(event.request, problem)
            return
        had = next((item.addresses for item in (record, kept) if item is not None), ())
        try:
            leaving = select_addresses(self._context.config, event.addresses, had)
        except ValueError as error:
            self._context.refuse(event.request, str(error))
            return
        if not leaving and attachment == EXPOSED:
            # Scripts run `weave hide` without knowing whether the host is exposed; that is no error.
            _, cidrs = parse_addresses(self._context.config, event.addresses)
            self._context.answer(event.request, " ".join(map(str, cidrs)))
            return
        if not leaving:
            requested = " ".join(event.addresses) or "the default subnet"
            self._context.refuse(
                event.request, f"{event.container} has no address in {requested}; it has {' '.join(had)}"
            )
            return
        self.kept.drop_addresses(attachment, leaving)
        if kept is not None:
            self._context.answer(event.request, " ".join(leaving))
            return
        self._detaching[attachment] = PendingDetach(leaving, (event.request,), event.is_ended)
        self._register_names(event.container)
        self._reconciler.dirty(attachment)
        self.settle()
        self._set_timer()

    def name(self, request: RequestId, command: SetNames) -> None:
        """Replace the DNS names of all of a container's addresses."""
        self._names.replace_names(request, command, self._interfaces.addresses_of(command.container))

    def look_up_saved_settings(self, request: RequestId, command: LookupSavedSettings) -> None:
        """Respond with the saved state that has not yet been restored for a restarted container."""
        self._context.answer(request, self.kept.describe(command.container, command.netns))

    def detach_all(self, then: Callable[[], None]) -> None:
        """Detach everything for a reset. Call `then` once no interface remains in the kernel or in the facts."""
        self._on_all_detached = then
        for attachment, pending in tuple(self._attaching.items()):
            if self._attaching.get(attachment) is pending:
                self._context.refuse(pending.event.request, IS_RESET)
                self._undo(attachment, pending)
        self.kept.clear()
        for container, ifname, record in self._interfaces.every():
            self._detaching.setdefault((container, ifname), PendingDetach((), ())).addresses = record.addresses
        self._reconciler.dirty()
        self.settle()

    def stay(self) -> None:
        """Accept attachments again, because the reset was aborted. Interfaces that are being removed still go."""
        self._on_all_detached = None

    def cancelled(self, event: RequestCancelled) -> None:
        """Roll back an attach request whose client has disconnected. A detach request continues without its client."""
        request = event.request
        for attachment, pending in tuple(self._attaching.items()):
            if pending.event.request == request and self._attaching.get(attachment) is pending:
                self._undo(attachment, pending)
        for removal in self._detaching.values():
            removal.requests = tuple(other for other in removal.requests if other != request)

    def container_gone(self, event: ContainerGone) -> None:
        """Delete the interfaces and names of an exited container. The allocator handles its addresses."""
        container = event.container
        had = () if event.is_removed else self._interfaces.addresses_of(container)
        for attachment, pending in tuple(self._attaching.items()):
            if attachment[0] != container or self._attaching.get(attachment) is not pending:
                continue
            self._context.refuse(pending.event.request, f"{container} has exited")
            self._undo(attachment, pending)
        for attachment in [attachment for attachment in self._detaching if attachment[0] == container]:
            for request in self._detaching.pop(attachment).requests:
                self._context.answer(request)
        for name, ifname, record in tuple(self._interfaces.every()):
            if name == container:
                self._address_conflicts.release((name, ifname), (cidr_of(text).address for text in record.addresses))
                self._forget((name, ifname))
                self._reconciler.dirty((name, ifname))
        self._names.container_gone(container, had, is_removed=event.is_removed)

    def container_removed(self, event: ContainerGone) -> None:
        """Release a removed container's addresses as soon as its interfaces are gone from the kernel.

        Before the first kernel dump, this does nothing. The delayed release then frees the addresses, as for any exited
        container.
        """
        container = event.container
        if not event.is_removed:
            return
        self.kept.removed(container)
        held = tuple(str(cidr) for cidr in self._allocator.held(container))
        attachments = self._reconciler.endpoints_of(container) if self._context.config.datapath else ()
        if not held or attachments is None:
            return
        if not attachments:
            self._release_addresses(container, self._allocator.held(container), ())
        for attachment in attachments:
            self._detaching[attachment] = PendingDetach(held, ())
        self.settle()

    def detect_exited_containers(self, event: KernelDumped) -> None:
        """Detect exited containers whose libnetwork veth (`LibnetworkVeth`) has disappeared with their network
        namespace.

        This must run before the reconciler processes the dump, because it compares the dump with the previous state.
        """
        # Recreating the veth pair would not help, because libnetwork moves an interface only once.
        present = [attachment_of(item) for item in event.objects if isinstance(item, LibnetworkVeth)]
        part = event.of or EVERYTHING
        # A dump says nothing about the interfaces outside its scope.
        covered = (
            self._interfaces.every()
            if part.is_everything
            else self._interfaces.every(self._reconciler.attachments_named(part.interfaces))
        )
        for container, ifname, record in covered:
            attachment = (container, ifname)
            if not (record.netns or self._is_busy(attachment) or attachment in present):
                self._detach_vanished(container, record)

    def disk_failed(self, why: str) -> None:
        """Reject and roll back the requests that are waiting for the journal."""
        for attachment, pending in tuple(self._attaching.items()):
            if self._attaching.get(attachment) is not pending:
                continue
            if pending.record is not None and self._interfaces.durable(attachment) != pending.record:
                self._context.mark("attachments.disk-failed")
                self._context.refuse(pending.event.request, why)
                self._undo(attachment, pending)

    def settle(self) -> None:
        """Respond to completed requests. Call this whenever the journal or the kernel state may have changed.

        Rolling back one request can re-enter this method and complete others, so each loop skips entries that have been
        removed.
        """
        for attachment, pending in tuple(self._attaching.items()):
            if self._attaching.get(attachment) is not pending:
                self._context.mark("attachments.settled-within")
                continue
            if pending.record is None:
                continue
            refusal = self._interfaces.refusal_of(attachment, pending.record)
            if refusal is not None:
                self._context.mark("attachments.kernel-refused")
                self._context.refuse(pending.event.request, f"{refusal.why}; {refusal.hint}")
                self._undo(attachment, pending)
            elif self._interfaces.has_configured(attachment, pending.record, pending.got):
                del self._attaching[attachment]
                self._context.answer(pending.event.request, " ".join(str(cidr) for cidr in pending.got))
        for attachment, removal in tuple(self._detaching.items()):
            if self._detaching.get(attachment) is removal and self._interfaces.has_left_kernel(attachment, removal):
                self._finish_detach(attachment, removal)
        self._interfaces.settle()
        self._gratuitous_arp.settle()
        if self._on_all_detached is not None and next(self._interfaces.every(), None) is None:
            then, self._on_all_detached = self._on_all_detached, None
            then()

    def adopt(self, key: str, earlier: AttachmentRecord) -> None:
        """Merge a previous incarnation's addresses into an interface that was attached before they were recovered."""
        attachment = read_attachment_key(key)
        record = self._interfaces.latest(attachment)
        assert record is not None, "others are taken up as they are"
        addresses = tuple(dict.fromkeys((*earlier.addresses, *record.addresses)))
        if len(addresses) == len(record.addresses) or exceeds_address_limit(attachment, len(addresses)):
            return
        record = replace(record, addresses=addresses)
        pending = self._attaching.get(attachment)
        if pending is not None and pending.record is not None:
            pending.record = record
        self._context.write(put(key, record))
        self._reconciler.dirty(attachment)

    def persisted(self, _event: Persisted) -> None:
        """Reconcile the attachments that are now durable, and respond to the requests that were waiting for them."""
        saved = self._context.saved
        facts = () if saved is None else saved.facts
        new = tuple(read_attachment_key(fact.key) for fact in facts if fact.kind == NAMES[AttachmentRecord])
        for container, ifname, record in self._interfaces.every(new):
            # A previous incarnation's record may arrive after the dump that would have shown its container as exited.
            is_missing = not record.netns and self._reconciler.lacks(("pair", container, ifname))
            if is_missing and not self._is_busy((container, ifname)):
                self._detach_vanished(container, record)
        if new:
            self._reconciler.dirty(*new, is_awaited=True)
        self.settle()

    def kernel_dumped(self, _event: KernelDumped) -> None:
        """Respond to the requests that were waiting for the kernel."""
        self.settle()

    def ops_done(self, _event: OpsDone) -> None:
        """Respond to the requests that were waiting for the kernel."""
        self.settle()

    def timer(self, _name: str) -> None:
        """Reject pending requests if the network does not admit this host."""
        self._refuse_while_rejected()

    # Queries.

    def is_changing(self, attachment: AttachmentId) -> bool:
        """Return whether a new request for an interface should be queued. It is not if it could wait forever."""
        is_kept_out = self._context.rejection and not self._context.in_sync
        is_taken = self._is_busy(attachment) and not self._is_preemptible(attachment)
        return self._on_all_detached is None and not is_kept_out and is_taken

    def is_known(self, attachment: AttachmentId) -> bool:
        """Return whether an interface has a record or is being detached, and is therefore not an orphan."""
        return attachment in self._detaching or self._interfaces.latest(attachment) is not None

    def namespaces(self) -> Iterator[tuple[str, str]]:
        """Yield the container and namespace path of each interface that has a namespace. O(interfaces)."""
        return ((container, record.netns) for container, _, record in self._interfaces.every() if record.netns)

    # Internal.

    def _is_busy(self, attachment: AttachmentId) -> bool:
        return attachment in self._attaching or attachment in self._detaching

    def _is_preemptible(self, attachment: AttachmentId) -> bool:
        """Return whether services wait for an address, which may never come. They repeat a request that is undone."""
        pending = self._attaching.get(attachment)
        return pending is not None and pending.event.is_closed and pending.record is None

    def _preempt(self, attachment: AttachmentId, event: AttachRequested | DetachRequested) -> None:
        if self._is_preemptible(attachment) and self._attaching[attachment].event != event:
            self._undo(attachment, self._attaching[attachment])

    def _detach_vanished(self, container: str, record: AttachmentRecord) -> None:
        workload = workload_of(self._context.facts, self._context.me, container)
        name = container if workload is None else workload.name
        text = f"detached {name} ({' '.join(record.addresses)}): its interface is gone from the kernel"
        self._context.log(LogLevel.INFO, text)
        self._context.following.append(ContainerGone(container))

    def _set_timer(self) -> None:
        if not self._is_timer_set and (self._attaching or self._detaching):
            self._is_timer_set = True
            self._context.timer(TIMER, REJECT_AFTER_MS)

    def _refuse_while_rejected(self) -> None:
        """Reject pending requests if the network does not admit this host."""
        rejection, self._is_timer_set = self._context.rejection, False
        if rejection and not self._context.in_sync:
            # Nothing is committed in this state, because the facts would be gossiped.
            self.disk_failed(rejection)
            for removal in self._detaching.values():
                for request in removal.requests:
                    self._context.refuse(request, f"it will be detached when this is resolved: {rejection}")
                removal.requests = ()
        self._set_timer()

    def _on_claimed(self, pending: PendingAttach) -> Callback:
        """Return the callback for claimed addresses, which then allocates an address in each requested subnet."""

        def on_claimed(result: tuple[Cidr, ...] | str) -> None:
            attachment = (pending.event.container, pending.event.ifname)
            if isinstance(result, str):
                self._context.refuse(pending.event.request, result)
                self._undo(attachment, pending)
            elif pending.subnets:
                ready = self._on_allocated(pending)
                self._allocator.wait_for(_key(pending.event.request), pending.event.container, pending.subnets, ready)
            else:
                self._on_allocated(pending)(())

        return on_claimed

    def _on_allocated(self, pending: PendingAttach) -> Callback:
        """Return the callback for allocated addresses, which writes the attachment fact."""

        def on_allocated(result: tuple[Cidr, ...] | str) -> None:
            event = pending.event
            attachment = (event.container, event.ifname)
            if isinstance(result, str):
                self._context.refuse(event.request, result)
                self._undo(attachment, pending)
                return
            pending.got = tuple(dict.fromkeys((*pending.cidrs, *result)))
            before = self._interfaces.latest(attachment)
            old = () if before is None else before.addresses
            addresses = tuple(dict.fromkeys((*old, *(str(cidr) for cidr in pending.got))))
            pending.added = tuple(text for text in addresses if text not in old)
            own_mac = mac_of_address(result[0].address) if event.network else self._interfaces.mac_of(attachment)
            mac = event.mac or own_mac if before is None else before.mac
            at_ms = self._context.at.wall_ms
            why = "attach"
            if attachment == EXPOSED:
                why = "expose"
                self._exposure.record_options(event, tuple(str(cidr) for cidr in pending.got), old)
                self._reconciler.dirty(attachment)
            elif not event.network:
                for cidr in pending.got:
                    self._address_conflicts.assigned(attachment, cidr.address)
            record = AttachmentRecord(mac, addresses, event.netns, event.multicast_route, why, at_ms, event.network)
            self._interfaces.settings.record(event)
            if before is not None and replace(record, why=before.why, at_ms=before.at_ms) == before:
                pending.record = before
            else:
                pending.record = record
                self._context.write(put(attachment_key(*attachment), record))
                self._reconciler.dirty(attachment)
            if event.is_by_hand:
                pending.kept_before = self.kept.interface(attachment)
                self.kept.keep_addresses(attachment, record, pending.added, event.mac)
            # The names are in the same commit, so a crash cannot leave a container attached without them.
            named = tuple(cidr.address for cidr in pending.got)
            if event.names:
                pending.names = self._names.attached(event.container, event.names, named)
            self.settle()

        return on_allocated

    def _undo(self, attachment: AttachmentId, pending: PendingAttach) -> None:
        """Roll back a request and restore the previous state."""
        del self._attaching[attachment]
        self._interfaces.abandon(attachment)
        event = pending.event
        self._allocator.cancel_wait(_key(event.request))
        self._networks.cancel_wait(_key(event.request))
        if pending.record is None:
            # `Orphans` may have found the interface in the kernel meanwhile.
            record = self._interfaces.latest(attachment)
            kept = () if record is None else tuple(map(cidr_of, record.addresses))
            held = self._allocator.held(event.container)
            self._release_addresses(event.container, held, (*pending.held_before, *kept))
            self._withdraw_workload(event)
            return
        self._names.undone(pending.names)
        if event.is_by_hand:
            self.kept.restore(attachment, pending.kept_before)
        if pending.added or not event.netns:
            self._context.mark("attachments.undone-in-kernel")
            self._detaching[attachment] = PendingDetach(pending.added, (), undone=event)
            self._reconciler.dirty(attachment)
            self.settle()

    def _register_names(self, container: str) -> None:
        """Remove the DNS names of detaching addresses first, so that clients are not sent to a dead address."""
        leaving, left = OrderedSet[Address](), OrderedSet[Address]()
        for name, ifname, record in self._interfaces.every():
            if name == container:
                removal = self._detaching.get((name, ifname))
                for text in record.addresses:
                    is_leaving = removal is not None and text in removal.addresses
                    (leaving if is_leaving else left).add(cidr_of(text).address)
        addresses = tuple(address for address in leaving if address not in left)
        self._names.detached(container, addresses, is_last=not left)

    def _finish_detach(self, attachment: AttachmentId, removal: PendingDetach) -> None:
        """Delete addresses from the facts and release them, now that the kernel has removed them."""
        del self._detaching[attachment]
        record = self._interfaces.latest(attachment)
        if record is not None:
            left = tuple(text for text in record.addresses if text not in removal.addresses)
            if left:
                record = replace(record, addresses=left, why="detach", at_ms=self._context.at.wall_ms)
                self._interfaces.reduce(attachment, record)
            else:
                self._forget(attachment)
            if attachment == EXPOSED:
                self._exposure.hidden(left)
        self._address_conflicts.release(attachment, (cidr_of(text).address for text in removal.addresses))
        others = {
            text for name, _, other in self._interfaces.every() if name == attachment[0] for text in other.addresses
        }
        cidrs = tuple(cidr_of(text) for text in removal.addresses if text not in others)
        if removal.is_ended:
            self._allocator.container_gone(ContainerGone(attachment[0]))
        else:
            self._release_addresses(attachment[0], cidrs, ())
        self._reconciler.dirty(attachment)
        if removal.undone is not None:
            self._withdraw_workload(removal.undone)
        for request in removal.requests:
            self._context.answer(request, " ".join(removal.addresses))

    def _withdraw_workload(self, event: AttachRequested) -> None:
        """Delete a failed request's workload facts, unless the container has another current or pending interface.

        Call this only after the interface is gone, because a container without labels could bypass its policies.
        """
        others = (*self._attaching, *self._detaching, *((name, ifname) for name, ifname, _ in self._interfaces.every()))
        if event.workload is not None and all(name != event.container for name, _ in others):
            self._workloads.withdraw(event.container)

    def _forget(self, attachment: AttachmentId) -> None:
        self._interfaces.forget(attachment)
        self._gratuitous_arp.left(attachment)

    def _release_addresses(self, container: str, cidrs: tuple[Cidr, ...], kept: tuple[Cidr, ...]) -> None:
        leaving = tuple(cidr for cidr in self._allocator.held(container) if cidr in cidrs and cidr not in kept)
        if leaving:
            self._allocator.release(container, leaving)


def _key(request: RequestId) -> str:
    return f"attach/{request}"

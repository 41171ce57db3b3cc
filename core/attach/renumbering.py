"""Gives a container a new IP address if this host allocated a duplicate address after being reinstalled.

A reinstalled host may allocate addresses before it finds its former network again
(`core.ipam.allocation.reinstalled_founder`). Those addresses are marked as provisional, because containers on other
hosts may already use them. When such a conflict appears, this module adds a new address to the local container and then
removes the old one, so the interface stays up.
"""

from dataclasses import replace

from core.attach.attachments import Attachments
from core.attach.interfaces import Interfaces
from core.component import Component
from core.context import Context
from core.events import DetachRequested
from core.facts.causes import Cause, Mark, Reason
from core.facts.derived import Memo
from core.facts.keys import attachment_key, link_key, name_key, read_address_key, read_attachment_key
from core.facts.removed_peers import Position, position
from core.facts.types import AddressRecord, AttachmentRecord, InterfaceRecord, LinkRecord, NameRecord, put
from core.ipam.allocation.allocator import Allocator
from core.ipam.allocation.leases import RemoteLeases
from core.ipam.allocation.pending_allocations import Callback
from core.ipam.removal.unreachable_peers import HELD_LINKS_MS
from core.kernel.plan import EXPOSED, AttachmentId
from core.log_level import LogLevel
from core.ordered_set import OrderedSet
from core.persistence.previous_incarnations import has_recovered
from core.types import NOBODY, Address, Cidr, PeerName, address_text
from core.wording.peer_names import PeerLabels


class Renumbering(Component):
    """The provisional addresses of this host.

    An address stays provisional even if no conflict is known, because a host that uses it may return later. An address
    that a script or Docker has configured cannot be replaced here, and is reported as a conflict.
    """

    def __init__(
        self, context: Context, allocator: Allocator, attachments: Attachments, interfaces: Interfaces
    ) -> None:
        self._context = context
        self._allocator = allocator
        self._attachments = attachments
        self._interfaces = interfaces
        self._remote_leases: RemoteLeases | None = None
        self._provisional = Memo(context.facts, self._find_provisional)
        self._requested: OrderedSet[Address] = OrderedSet()
        """Addresses for which a replacement is pending, or was refused."""
        self._first_seen: dict[PeerName, tuple[int, Position]] = {}
        """Reachable hosts that use one of our provisional addresses: since when, and how far they were known then."""

    def facts_changed(self) -> None:
        """Replace the provisional addresses that are in use elsewhere. O(1) on a host that has none."""
        leases = self._provisional()
        for key, lease in leases if leases and has_recovered(self._context) else ():
            if lease.address not in self._requested:
                self._step(read_address_key(key)[0], Cidr(Address(lease.address), lease.prefix), lease.why.cause)

    def _find_provisional(self) -> list[tuple[str, AddressRecord]]:
        leases = self._context.facts.of(self._context.me, AddressRecord)
        return [(key, lease) for key, lease in leases if Mark.PROVISIONAL in lease.why.marks]

    def _step(self, ident: str, old: Cidr, cause: Cause) -> None:
        """Detach an address that has been replaced, or request a replacement if it needs one.

        One disk commit adds the new address to the interface, with the DNS records and routes of the old address. The
        old address is detached once the kernel has the new one, so a restarted agent resumes where it stopped.
        """
        why = Reason(cause, (Mark.RENUMBERED,), f"in place of {address_text(old.address)}")
        leases = self._allocator.leases
        held = ((cidr, leases.record(ident, cidr.address)) for cidr in leases.of(ident))
        if replacements := [cidr for cidr, lease in held if lease is not None and lease.why.text == why.text]:
            for attachment, record in self._interfaces_with(ident, old).items():
                if self._interfaces.has_configured(attachment, record, replacements):
                    self._attachments.detach(DetachRequested(NOBODY, *attachment, (str(old),)))
        elif (rival := self._rival(old.address)) is not None and self._interfaces_with(ident, old):
            self._requested.add(old.address)
            self._allocator.wait_for_replacement(f"renumber/{old}", ident, old, self._done(ident, old, rival), why)

    def _rival(self, address: Address) -> PeerName | None:
        """Return a host on which a running container has precedence for an address.

        The other container has precedence if its address is not provisional, or if its host has a lower peer name than
        this host. Its host must also be alive (`_is_alive`).
        """
        context = self._context
        self._remote_leases = self._remote_leases or RemoteLeases(context)
        for _, peer in self._remote_leases.between(address, address + 1):
            for key, lease in context.facts.of(peer, AddressRecord) if self._is_alive(peer) else ():
                is_prior = lease.address == address and (Mark.PROVISIONAL not in lease.why.marks or peer < context.me)
                if is_prior and self._is_live(peer, read_address_key(key)[0], lease):
                    return peer
        return None

    def _is_alive(self, peer: PeerName) -> bool:
        """Return whether a peer is connected to this host, has written new facts, or has long been reachable.

        Being reachable for less than `HELD_LINKS_MS` proves nothing. Hosts keep a link for a minute after its
        connection ends, so this host's own previous installation may still appear reachable.
        """
        context, now_ms = self._context, self._context.at.mono_ms
        if not context.network.reachable(peer):
            self._first_seen.pop(peer, None)
            return False
        since_ms, known = self._first_seen.setdefault(peer, (now_ms, position(context, peer)))
        is_connected = context.facts.get(context.me, link_key(peer), LinkRecord) is not None
        return is_connected or known != position(context, peer) or now_ms - since_ms >= HELD_LINKS_MS

    def _is_live(self, peer: PeerName, ident: str, lease: AddressRecord) -> bool:
        if lease.why.cause is not Cause.ATTACH:
            return Mark.ENDED not in lease.why.marks
        return any(read_attachment_key(key)[0] == ident for key, _ in self._context.facts.of(peer, AttachmentRecord))

    def _interfaces_with(self, ident: str, cidr: Cidr) -> dict[AttachmentId, AttachmentRecord]:
        """Return the interfaces that have an address; none while a request is changing one of them."""
        attachments = {
            (container, ifname): record
            for container, ifname, record in self._interfaces.every()
            if container == ident and record.netns and str(cidr) in record.addresses
        }
        return {} if any(map(self._attachments.is_changing, attachments)) else attachments

    def _done(self, ident: str, old: Cidr, rival: PeerName) -> Callback:
        def done(result: tuple[Cidr, ...] | str) -> None:
            what = f"{address_text(old.address)} of {ident} is in use on {PeerLabels(self._context).of(rival)}"
            if isinstance(result, str):
                self._context.log(LogLevel.WARNING, f"{what} and cannot be replaced: {result}; restart the container")
                return
            self._requested.remove(old.address)
            carriers = self._interfaces_with(ident, old)
            if not carriers or self._rival(old.address) is None:
                self._allocator.release(ident, result)
                return
            for attachment, record in carriers.items():
                self._add(attachment, record, old, result[0])
            self._copy_names(ident, old.address, result[0].address)
            self._context.log(
                LogLevel.WARNING, f"{what}, in the network that this host has rejoined: its new address is {result[0]}"
            )

        return done

    def _add(self, attachment: AttachmentId, record: AttachmentRecord, old: Cidr, new: Cidr) -> None:
        context, kept = self._context, self._attachments.kept
        record = replace(record, addresses=(*record.addresses, str(new)), at_ms=context.at.wall_ms)
        context.write(put(attachment_key(*attachment), record))
        if old.address in kept.addresses(attachment[0]):
            kept.keep_addresses(attachment, record, (str(new),), "")
        if attachment == EXPOSED:
            self._move_gateway(address_text(old.address), address_text(new.address))
        context.kernel.dirty()

    def _move_gateway(self, old: str, new: str) -> None:
        """Let the routes of containers follow the address of the exposed host."""
        for key, settings in self._context.facts.of(self._context.me, InterfaceRecord):
            parts = (text.partition(" ") for text in settings.routes)
            routes = tuple(f"{destination} {new if gateway == old else gateway}" for destination, _, gateway in parts)
            if routes != settings.routes:
                self._context.write(put(key, replace(settings, routes=routes)))

    def _copy_names(self, ident: str, old: Address, new: Address) -> None:
        for _, name in self._context.facts.of(self._context.me, NameRecord):
            if (name.container, name.address) == (ident, old):
                self._context.write(put(name_key(ident, name.name, new), replace(name, address=new)))

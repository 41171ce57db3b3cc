"""Releases the addresses of exited containers after a grace period, so that a restarted container keeps its address.

The same grace period applies to an address that the agent allocated for an interface just before it crashed, without
recording the interface. The code calls both kinds of address "left behind". The allocator reports exits, restarts and
timers to this module, and releases the addresses that `expired` returns.

Source: Weave Net has the same grace period.
"""

from collections.abc import Iterator

from core.context import Context
from core.defaults import DOCKER_IDENT_PREFIX
from core.facts.causes import Cause, Mark, Reason
from core.facts.keys import read_attachment_key
from core.facts.types import AddressRecord, AttachmentRecord
from core.ipam.allocation.leases import Leases
from core.ipam.ring.owned_ranges import Space
from core.ordered_set import OrderedSet
from core.persistence.saved_container_settings import DOCKER_ID
from core.types import Address, Cidr

TIMER = "ipam/gone/"
RELEASE_DELAY_MS = 30_000
"""Enough to stop a container, pull an image and start it again."""
DOCKER_DOWN_MAX_MS = 24 * 3_600_000
"""How long addresses are reserved while Docker is down. It may have been uninstalled."""


class DelayedRelease:
    """The containers whose grace period is running.

    Only an address that is on no interface can be left behind. Scripts and plugins can also allocate an address
    directly, and then only the client knows whether it is in use. Such an address is left behind only once a container
    with the ID given in the request exits.

    Rules:
    - A container that restarts in time keeps its addresses, except any that another host now owns or uses. Restarting a
      container therefore resolves an address conflict.
    - A request for a specific address ends that address's grace period immediately (`is_held_for_restart`).
    - The saved lease shows whether an address was left behind. A restarted agent starts the full grace period again.
    - Docker's containers cannot restart while the Docker daemon is down, so their grace period is suspended.
    """

    def __init__(self, context: Context, leases: Leases) -> None:
        self._context = context
        self._leases = leases
        self._ended: dict[str, list[Address]] = {}
        """Each with the addresses that it has been given again since; their interface may not be recorded yet."""
        self._awaiting_docker: dict[str, int] = {}
        """Containers that had addresses when Docker stopped responding, and until when they keep them (monotonic
        ms)."""
        self._returned: OrderedSet[str] = OrderedSet()
        self.found = 0
        """Count of addresses that were left behind when the agent started."""
        self.freed = 0
        """Count of addresses that were released because no container came back for them."""

    def container_ended(self, ident: str) -> None:
        """Keep the addresses of a container for a restart, and start the delay."""
        for cidr in self._leases.of(ident):
            record = self._leases.record(ident, cidr.address)
            if record is not None and not _may_be_left_behind(record):
                self._leases.set_reason(ident, cidr, record.why.marked(Mark.ENDED))
        self._ended.pop(ident, None)
        self._schedule_release(ident)

    def resume(self) -> None:
        """Start the delay for all addresses that were left behind before the agent started."""
        for ident, left_behind in tuple(self.left_behind()):
            if ident not in self._ended:
                self._context.mark("ipam.left-behind")
                self.found += len(left_behind)
                self._schedule_release(ident)

    def docker_seen(self, *, is_answering: bool) -> None:
        """Suspend the grace period of Docker's containers while Docker is down, and restart it when Docker responds."""
        if not is_answering:
            until_ms = self._context.at.mono_ms + DOCKER_DOWN_MAX_MS
            self._awaiting_docker = {ident: until_ms for _, ident in self._leases.items() if DOCKER_ID.fullmatch(ident)}
            return
        for ident in self._awaiting_docker:
            if ident in self._ended:
                self._schedule_release(ident)
        self._awaiting_docker = {}

    def is_held_for_restart(self, ident: str, address: Address) -> bool:
        """Return whether an ident holds an address only in case its container restarts."""
        if ident not in self._ended or address in self._ended[ident]:
            return False
        return any(cidr.address == address for cidr in self.left_behind_by(ident))

    def container_restarted(self, ident: str, space: Space | None) -> None:
        """Record that an exited container has restarted. `space` is None while this host must not use its ranges.

        In that case `check_returned` validates the addresses later, because they may come from a different ring than
        the one that this host will join.
        """
        if ident not in self._ended:
            return
        self._context.mark("ipam.container-back-in-time")
        self._returned.add(ident)
        if space is not None:
            self.check_returned(space)

    def check_returned(self, space: Space) -> None:
        """Release the addresses that returned containers may not keep. Cheap when none has returned."""
        universe = self._context.config.universe
        assert universe is not None, "there is no space without a universe"
        for ident in self._returned:
            for cidr in self.left_behind_by(ident):
                if cidr.address in universe and not _is_still_ours(space, cidr):
                    self._leases.drop(ident, cidr.address)
        self._returned.clear()

    def addresses_assigned(self, ident: str, cidrs: tuple[Cidr, ...], why: Reason) -> None:
        """Note that a request was given these addresses: they are in use again, for the reason of the request."""
        for cidr in cidrs:
            if ident in self._ended:
                self._ended[ident].append(cidr.address)
            record = self._leases.record(ident, cidr.address)
            if record is None or not _may_be_left_behind(record):
                continue
            if why.cause is not Cause.ATTACH and record.why.cause is Cause.ATTACH:
                # Otherwise the client would lose the address together with the interface that had it.
                self._leases.set_reason(ident, cidr, why)
            elif Mark.ENDED in record.why.marks:
                self._leases.set_reason(ident, cidr, record.why.without(Mark.ENDED))
        if ident in self._ended and not self.left_behind_by(ident):
            del self._ended[ident]
            self._context.timer(TIMER + ident, None)

    def expired(self, ident: str, *, is_waiting: bool) -> tuple[Cidr, ...]:
        """Handle a timer; return the addresses to release. None are while the container waits for addresses."""
        if ident not in self._ended:
            return ()
        if is_waiting or self._context.at.mono_ms < self._awaiting_docker.get(ident, 0):
            self._schedule_release(ident)
            return ()
        del self._ended[ident]
        left_behind = self.left_behind_by(ident)
        if left_behind:
            self._context.mark("ipam.grace-over")
            self.freed += len(left_behind)
        return left_behind

    def left_behind(self) -> Iterator[tuple[str, tuple[Cidr, ...]]]:
        """Yield all idents that left addresses behind, and these, by ident. O(leases)."""
        for ident, cidrs in unattached(self._context, self._leases):
            left_behind = tuple(cidr for cidr in cidrs if self._is_left_behind(ident, cidr))
            if left_behind:
                yield ident, left_behind

    def left_behind_by(self, ident: str) -> tuple[Cidr, ...]:
        """Return the addresses that a container left behind. O(interfaces)."""
        used = _addresses_on_interfaces(self._context).get(ident, OrderedSet())
        return tuple(
            cidr for cidr in self._leases.of(ident) if str(cidr) not in used and self._is_left_behind(ident, cidr)
        )

    def _is_left_behind(self, ident: str, cidr: Cidr) -> bool:
        record = self._leases.record(ident, cidr.address)
        # An endpoint of a Docker network has no interface under the ident of its lease.
        return record is not None and _may_be_left_behind(record) and ident != adopted_endpoint_ident(cidr.address)

    def _schedule_release(self, ident: str) -> None:
        if self._leases.of(ident):
            self._ended.setdefault(ident, [])
            self._context.timer(TIMER + ident, RELEASE_DELAY_MS)


def unattached(context: Context, leases: Leases) -> Iterator[tuple[str, tuple[Cidr, ...]]]:
    """Yield all idents with addresses on no interface, and these, by ident; the host itself is left out. O(leases)."""
    used = _addresses_on_interfaces(context)
    for ident in sorted(dict.fromkeys(ident for _, ident in leases.items())):
        idle = tuple(cidr for cidr in leases.of(ident) if str(cidr) not in used.get(ident, {}))
        if idle and not ident.startswith("weave:"):
            yield ident, idle


def _addresses_on_interfaces(context: Context) -> dict[str, OrderedSet[str]]:
    """Return the addresses on interfaces, by container of this host."""
    used: dict[str, OrderedSet[str]] = {}
    for key, record in context.facts.of(context.me, AttachmentRecord):
        used.setdefault(read_attachment_key(key)[0], OrderedSet()).add_all(record.addresses)
    return used


def _may_be_left_behind(record: AddressRecord) -> bool:
    """Return whether a lease was made for an interface, or belongs to a container that has exited."""
    return record.why.cause is Cause.ATTACH or Mark.ENDED in record.why.marks


def _is_still_ours(space: Space, cidr: Cidr) -> bool:
    return space.owns(cidr.address) and space.remote_holder(cidr.address) is None


def adopted_endpoint_ident(address: Address) -> str:
    """Return the holder of an address that Weave Net allocated to an endpoint of a Docker network."""
    return f"{DOCKER_IDENT_PREFIX}{address:x}"

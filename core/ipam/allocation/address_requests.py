"""Handles the IPAM API: allocate any address, claim a specific one, and look up and free addresses.

`core/replica.py` dispatches the commands. Each gets its response immediately, or when the allocator has found an
address.
"""

from core.component import Component
from core.context import Context
from core.effects import Answer, Ok
from core.events import Allocate, Claim, Free, FreeIdle, Lookup, RequestCancelled, SetDockerState
from core.facts.causes import Cause, Reason
from core.ipam.address_range import IPAM_DISABLED, subnets_of
from core.ipam.allocation.allocator import Allocator
from core.ipam.allocation.pending_allocations import answering
from core.ipam.allocation.reserved_addresses import is_reserved_elsewhere
from core.types import RequestId, address_of, cidr_of

ALLOCATE, CLAIM = Reason(Cause.ALLOCATE), Reason(Cause.CLAIM)


class AddressRequests(Component):
    """Address requests that do not create an interface."""

    def __init__(self, context: Context, allocator: Allocator) -> None:
        self._context = context
        self._allocator = allocator

    def allocate(self, request: RequestId, command: Allocate) -> None:
        """Answer with one address in each subnet, as soon as all of them are found."""
        if self._context.config.universe is None:
            self._context.refuse(request, IPAM_DISABLED)
            return
        try:
            subnets = subnets_of(command.subnet) if command.subnet else self._context.config.subnets
        except ValueError as error:
            self._context.refuse(request, str(error))
            return
        callback = answering(self._context, request)
        self._allocator.wait_for(_key(request), command.ident, subnets, callback, ALLOCATE)

    def claim(self, request: RequestId, command: Claim) -> None:
        """Answer when the address is recorded as a lease of the ident, or at once if hosts share it."""
        try:
            cidr = cidr_of(command.cidr)
        except ValueError as error:
            self._context.refuse(request, f"Unable to claim: {error}")
            return
        if is_reserved_elsewhere(self._context, command.ident, cidr.address):
            self._context.answer(request)
            return
        callback = answering(self._context, request, "Unable to claim: ", is_silent=True)
        self._allocator.wait_for_claim(_key(request), command.ident, (cidr,), callback, CLAIM)

    def lookup(self, request: RequestId, command: Lookup) -> None:
        """Answer with the addresses of the ident, at once."""
        cidrs = self._allocator.held(command.ident)
        if command.subnet:
            try:
                subnets = subnets_of(command.subnet)
            except ValueError as error:
                self._context.refuse(request, str(error))
                return
            cidrs = tuple(cidr for cidr in cidrs if any(cidr.address in subnet for subnet in subnets))
        # Nothing was written, so the answer need not wait for the disk.
        self._context.emit(Answer(request, Ok(" ".join(str(cidr) for cidr in cidrs))))

    def free(self, request: RequestId, command: Free) -> None:
        """Release one address of the ident, or all."""
        cidrs = self._allocator.held(command.ident)
        if not command.address and not cidrs:
            self._context.refuse(request, f"Delete: no addresses for {command.ident}")
            return
        if command.address:
            try:
                address = address_of(command.address)
            except ValueError as error:
                self._context.refuse(request, f"Unable to free: {error}")
                return
            cidrs = tuple(cidr for cidr in cidrs if cidr.address == address)
            if not cidrs:
                text = f"Unable to free: Free: address {command.address} not found for {command.ident}"
                self._context.refuse(request, text)
                return
        self._allocator.release(command.ident, cidrs)
        self._context.answer(request)

    def free_idle(self, request: RequestId, command: FreeIdle) -> None:
        """Release the addresses of the ident that are on no interface; answer with them."""
        ident = command.ident
        if self._allocator.is_waiting(ident):
            self._context.refuse(
                request, f"{ident} has a pending address request, so it is still in use; see 'weave status ipam'"
            )
            return
        self._context.answer(request, " ".join(map(str, self._allocator.release_unattached(ident))))

    def docker_seen(self, request: RequestId, command: SetDockerState) -> None:
        """Forward Docker's state to the allocator, and respond immediately."""
        try:
            named = [address_of(text) for text in command.named]
        except ValueError as error:
            self._context.refuse(request, str(error))
            return
        self._allocator.docker_seen(named, is_answering=command.is_answering)
        self._context.emit(Answer(request, Ok("")))

    def cancelled(self, event: RequestCancelled) -> None:
        """Drop a request whose client has disconnected."""
        self._allocator.cancel_wait(_key(event.request))


def _key(request: RequestId) -> str:
    return f"request/{request}"

"""Represents the IP address requests that the allocator has not yet served, and searches for addresses that fit them.

The allocator repeats the search (`AddressFinder.look`) whenever something may have changed. The search returns the
addresses, an error, or the ranges to request from other hosts. It has no side effects, so a cancelled request needs no
cleanup. When a request waits for long, this module logs the reason, because the client cannot see it.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from core.config import WEAVE_NET
from core.context import Context
from core.facts.causes import Reason
from core.facts.types import NOBODY
from core.ipam.allocation.leases import Leases
from core.ipam.allocation.pending_reasons import RANGE_FULL_HINT, Obstacle
from core.ipam.allocation.reuse_order import Doubt
from core.ipam.nested_subnets import NestedSubnets
from core.ipam.removal.unreachable_peers import removal_caveat
from core.ipam.ring.owned_ranges import Range, Space
from core.ipam.ring.ring import Ring
from core.ipam.ring.space_requests import Outcome, SpaceRequests, WantedRange
from core.log_level import LogLevel
from core.types import Address, Cidr, RequestId, Subnet, address_text
from core.wording.peer_names import PeerLabels

STILL_ON_WEAVE_NET = (
    "it represents the hosts that still run Weave Net; migrate them with 'weave import', then run 'weave import "
    "--finish' on the first host"
)
PENDING_MAX = 1024
"""Requests that may be pending at once. This is more than a host has containers: only a client that retries without
cancelling gets there."""
RELAUNCHED = "it has since been launched with a different --ipalloc-range or --ipalloc-init"

Callback = Callable[[tuple[Cidr, ...] | str], None]


@dataclass(frozen=True, slots=True)
class PendingAllocation:
    """A request that waits for addresses."""

    key: str
    """Identifies the request, for cancellation."""
    ident: str
    """The future holder of the leases."""
    wants: tuple[Subnet | Cidr, ...]
    """A subnet requests any address in it, and a CIDR requests that specific address."""
    callback: Callback
    """Called once, with the addresses in the order of `wants`, or with an error for users."""
    why: Reason
    """Recorded with each address."""
    is_in_use: bool = False
    """The ident uses the addresses already, so the network is not probed for them."""
    replaces: Address | None = None
    """An address of the ident that does not count: the request is for another one in its place."""
    choice: int = 0
    """Selects one of the free addresses, modulo their number; 0 for the lowest. Only for small subnets."""
    is_background: bool = False
    """No client waits for it, so its delay is not reported."""

    @property
    def is_claim(self) -> bool:
        """Return whether particular addresses are wanted."""
        return any(isinstance(want, Cidr) for want in self.wants)


@dataclass(frozen=True, slots=True)
class AddressesFound:
    """All addresses that were wanted; nothing has been recorded yet."""

    cidrs: tuple[Cidr, ...]
    """In the order of `wants`."""


@dataclass(frozen=True, slots=True)
class AllocationFailed:
    """The request can never be satisfied."""

    why: str
    """For display."""


@dataclass(frozen=True, slots=True)
class Delay:
    """Why a request is still pending."""

    obstacle: Obstacle
    """The machine-readable reason."""
    why: str
    """The message, with advice; empty if no reason is known."""


NO_DELAY = Delay(Obstacle.NONE, "")
CATCHING_UP = Delay(Obstacle.CATCHING_UP, "catching up with the other peers")
NO_RING = Delay(Obstacle.NO_RING, "the peers have not yet agreed who shares the address range")


@dataclass(frozen=True, slots=True)
class SpaceNeeded:
    """Another host must grant space first."""

    ranges: tuple[WantedRange, ...]
    """What to request from their owners."""
    delay: Delay
    has_fallback: bool = False
    """The search has left out nested subnets or released addresses, with which it may succeed."""
    has_donor: bool = False
    """Another host may still grant better addresses."""


Shortages = dict[tuple[Subnet, tuple[Address, ...], bool], SpaceNeeded]
"""Failed searches, by their arguments, so that many requests for one full subnet cost one search.

An entry is valid only until a lease, the ring or a request for space changes.
"""


def answering(context: Context, request: RequestId, error_prefix: str = "", *, is_silent: bool = False) -> Callback:
    """Return a callback that answers a request with the addresses, or refuses it with `error_prefix` and the reason."""

    def answer(result: tuple[Cidr, ...] | str) -> None:
        if isinstance(result, str):
            context.refuse(request, error_prefix + result)
        else:
            context.answer(request, "" if is_silent else " ".join(str(cidr) for cidr in result))

    return answer


class AddressFinder:
    """Finds the addresses that pending requests want."""

    def __init__(
        self,
        context: Context,
        ring: Ring,
        leases: Leases,
        space: Space,
        space_requests: SpaceRequests,
        foreign_addresses: Collection[Address],
        nested: NestedSubnets,
    ) -> None:
        """`foreign_addresses` are those that a device uses without a lease."""
        assert context.config.universe is not None, "there is no ring without a universe"
        self._context = context
        self._universe = context.config.universe
        self._ring = ring
        self._leases = leases
        self._space = space
        self._space_requests = space_requests
        self._labels = PeerLabels(context)
        self._foreign_addresses = foreign_addresses
        self._nested = nested

    def look(
        self, allocation: PendingAllocation, shortages: Shortages | None = None, *, has_waited: bool = False
    ) -> AddressesFound | AllocationFailed | SpaceNeeded:
        """Find all addresses that a request wants. Once it `has_waited`, nested subnets and released ones will do."""
        chosen: dict[Subnet | Cidr, Cidr] = {}
        needs: list[SpaceNeeded] = []
        for want in allocation.wants:
            if want in chosen:
                continue
            if isinstance(want, Cidr):
                answer = self._claim(allocation.ident, want, is_in_use=allocation.is_in_use)
            else:
                taken = tuple(cidr.address for cidr in chosen.values())
                answer = self._allocate(allocation, want, taken, shortages, has_waited=has_waited)
            if isinstance(answer, AllocationFailed):
                return answer
            if isinstance(answer, SpaceNeeded):
                needs.append(answer)
            else:
                chosen[want] = answer.cidrs[0]
        if needs:
            return SpaceNeeded(
                tuple({key: None for need in needs for key in need.ranges}),
                needs[0].delay,
                has_fallback=any(need.has_fallback for need in needs),
                has_donor=any(need.has_donor for need in needs),
            )
        return AddressesFound(tuple(chosen[want] for want in allocation.wants))

    def _allocate(
        self,
        allocation: PendingAllocation,
        subnet: Subnet,
        taken: tuple[Address, ...],
        shortages: Shortages | None,
        *,
        has_waited: bool,
    ) -> AddressesFound | SpaceNeeded:
        held = self._leases.of(allocation.ident)
        same = [cidr for cidr in held if cidr.address in subnet and cidr.prefix == subnet.prefix]
        if same and allocation.replaces is None:
            return AddressesFound((same[0],))
        if shortages is not None and (subnet, taken, has_waited) in shortages:
            return shortages[subnet, taken, has_waited]
        result = self._search(subnet, taken, allocation.choice, has_waited=has_waited)
        if shortages is not None and isinstance(result, SpaceNeeded):
            shortages[subnet, taken, has_waited] = result
        return result

    def _search(
        self, subnet: Subnet, taken: tuple[Address, ...], choice: int, *, has_waited: bool
    ) -> AddressesFound | SpaceNeeded:
        hosts = self._universe.clip(subnet)
        assert hosts is not None, "others were refused when they came"
        used = [*taken, *self._foreign_addresses]
        avoided, outside = [*used, *self._leases.named], self._nested.outside(*hosts)
        address = self._space.lowest_free(*hosts, avoided, within=outside)
        if address is not None and choice:
            free = [at for run in self._space.preferred_runs(*hosts, avoided, within=outside) for at in range(*run)]
            address = Address(free[choice % len(free)])
        if address is None:
            released = self._first_deferred(outside, Doubt.RELEASED, used)
            is_worth_asking = released is not None and any(self._space.may_get_preferred(*part) for part in outside)
            if not has_waited and (is_worth_asking or (released is None and outside != (hosts,))):
                keys, has_donor = self._space_requests.choose_among(outside)
                which = "outside the narrower subnets in use" if released is None else "that was not just released"
                why = f"this host has no free address in {subnet} {which}; requested more"
                return SpaceNeeded(keys, Delay(Obstacle.ASKED, why), has_fallback=True, has_donor=has_donor)
            # The risk of a released address ends with the outage, but an address in a nested subnet stays there.
            address = released or self._nested_address(hosts, outside, avoided)
        if address is not None:
            return AddressesFound((Cidr(address, subnet.prefix),))
        key = (*hosts, False)
        delay = self._shortage(subnet, key)
        # A stopped container's static address is used only if no other host can grant space.
        address = None if delay.obstacle is Obstacle.ASKED else self._space.lowest_free(*hosts, used)
        if address is None and (delay.obstacle is Obstacle.FULL or self._space.has_only_possibly_used(*hosts)):
            address = self._first_deferred((hosts,), Doubt.POSSIBLY_IN_USE, used)
        return SpaceNeeded((key,), delay) if address is None else AddressesFound((Cidr(address, subnet.prefix),))

    def _nested_address(self, hosts: Range, outside: tuple[Range, ...], without: Collection[Address]) -> Address | None:
        if outside == (hosts,):
            return None
        return self._space.lowest_free(*hosts, without) or self._first_deferred((hosts,), Doubt.RELEASED, without)

    def _first_deferred(self, ranges: Iterable[Range], doubt: Doubt, without: Collection[Address]) -> Address | None:
        """Return the next address with a doubt. The static address of a stopped container comes last."""
        free = [at for lo, hi in ranges for at in self._space.deferred_free(lo, hi, doubt) if at not in without]
        return min(free, key=lambda address: address in self._leases.named, default=None)

    def _claim(self, ident: str, cidr: Cidr, *, is_in_use: bool) -> AddressesFound | AllocationFailed | SpaceNeeded:
        address, text = cidr.address, address_text(cidr.address)
        holder = self._leases.at(address)
        if holder is not None and holder != ident:
            return AllocationFailed(f"address {text} is already owned by {holder}")
        if holder == ident or address not in self._universe:
            return AddressesFound((cidr,))
        if self._space.owns(address):
            remote_holder = self._space.remote_holder(address)
            if remote_holder is None:
                return AddressesFound((cidr,))
            return AllocationFailed(
                f"address {text} is still in use on {self._labels.of(remote_holder)}: free it there first"
            )
        owner = self._ring.view().owner_at(address)
        if owner == WEAVE_NET:
            # The host that later inherits the address sees this lease, and does not allocate it.
            why = f"address {text} belongs to {WEAVE_NET}: {STILL_ON_WEAVE_NET}"
            return AddressesFound((cidr,)) if is_in_use else AllocationFailed(why)
        key = (address, Address(address + 1), True)
        if owner == NOBODY:
            why = f"address {text} {self._unowned_reason(address)}"
            return (
                AllocationFailed(why)
                if self._space_requests.failure(key)
                else SpaceNeeded((key,), Delay(Obstacle.UNOWNED, why))
            )
        name = "unknown" if owner is None else self._labels.of(owner)
        is_on_other_ring = owner is not None and self._space_requests.is_on_other_ring(owner)
        failure = RELAUNCHED if is_on_other_ring else self._space_requests.failure(key)
        if failure:
            return AllocationFailed(f"address {text} is owned by other peer {name} - {failure}")
        why = f"address {text} is owned by other peer {name}; waiting for its response"
        return SpaceNeeded((key,), Delay(Obstacle.ASKED, why))

    def _unowned_reason(self, address: Address) -> str:
        """Return why no owner of an address is known, and what to do."""
        grantor, taker = self._space_requests.void_grant(address)
        name = "another peer" if grantor is None else self._labels.of(grantor)
        if taker is not None:
            return (
                f"was transferred by {name} after {self._labels.of(taker)} had started removing {name}, so it has no "
                "owner until the removal completes: see 'weave status ipam', then try again"
            )
        return (
            f"was transferred by {name} to an unknown owner: connect the hosts that are missing from 'weave status "
            "peers', then try again"
        )

    def _shortage(self, subnet: Subnet, key: WantedRange) -> Delay:
        """Return why there is no free address, with the numbers and what to do."""
        donor = self._space_requests.donor(key)
        if donor is not None:
            why = f"this host has no free address in {subnet}; requested more from {self._labels.of(donor)}"
            return Delay(Obstacle.ASKED, why)
        tried, count = self._space_requests.tried(key), self._space_requests.owner_count(key)
        if not count:
            return Delay(
                Obstacle.FULL, f"no free address in {subnet}, and nobody else owns any of it: {RANGE_FULL_HINT}"
            )
        if not tried:
            why = f"this host has no free address in {subnet}; about to request more from other peers"
            return Delay(Obstacle.ASKED, why)
        lost = [peer for peer in tried if tried[peer] in (Outcome.UNREACHABLE, Outcome.SILENT)]
        other_ring = [peer for peer in tried if tried[peer] is Outcome.ELSEWHERE]
        others = "1 other owner" if count == 1 else f"{count} other owners"
        problem, remedies = f"no free address in {subnet}: {others}", []
        if WEAVE_NET in lost:
            lost.remove(WEAVE_NET)
            remedies.append(f"some belong to {WEAVE_NET}: {STILL_ON_WEAVE_NET}")
        if lost:
            problem += f", {len(lost)} unreachable ({self._labels.listed(lost)})"
            caveat = removal_caveat(self._context, lost)
            remedies.append(f"wait for them or run 'weave rmpeer {self._labels.typed(lost)}'{caveat}")
        if other_ring:
            problem += f", {len(other_ring)} launched with other settings since ({self._labels.listed(other_ring)})"
            remedies.append("use 'weave set' to give them the --ipalloc-range and --ipalloc-init of this host")
        if not remedies:
            return Delay(Obstacle.FULL, f"{problem}, {self._why_none_grants(key)}")
        obstacle = Obstacle.UNREACHABLE if lost or not other_ring else Obstacle.ELSEWHERE
        return Delay(obstacle, f"{problem}; {'; '.join(remedies)}")

    def _why_none_grants(self, key: WantedRange) -> str:
        """Return why no owner grants space, and what to do. An owner that refuses during a removal may also be full."""
        removers = self._space_requests.stalled_removers(key)
        if not removers:
            return f"none has any: {RANGE_FULL_HINT}"
        return (
            f"none grants any, possibly because of an unfinished removal on {self._labels.listed(removers)} "
            f"(unreachable); wait for them or run 'weave rmpeer {self._labels.typed(removers)}'"
            f"{removal_caveat(self._context, removers)}; if that does not help, {RANGE_FULL_HINT}"
        )


TIMEOUT_TIMER = "ipam/patience"
WARN_AFTER_MS = 3_000
"""Normally hosts agree on a ring within a second, and grant space within another."""


class AllocationTimeouts:
    """One timer, which runs while any request is pending.

    It logs why slow requests are waiting. If the other hosts refuse this host because its peer name is already in use,
    it rejects the requests, which would otherwise wait forever.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._is_armed = False
        self._reported: dict[str, str] = {}

    def arm(self, pending: Collection[object]) -> None:
        """Start the timer if anything is pending and it does not run yet."""
        if pending and not self._is_armed:
            self._is_armed = True
            self._context.timer(TIMEOUT_TIMER, WARN_AFTER_MS)

    def expired(
        self, pending: Collection[PendingAllocation], delay_of: Callable[[PendingAllocation], Delay], *, is_idle: bool
    ) -> tuple[PendingAllocation, ...]:
        """Handle the timer; return the requests to refuse.

        `delay_of` returns what a request waits for. `is_idle` means that this host cannot allocate at all.
        """
        self._is_armed = False
        if is_idle and self._context.rejection:
            # Addresses in use are not refused, because their containers would lose them.
            return tuple(allocation for allocation in pending if not allocation.is_in_use)
        reasons = {allocation.ident: delay_of(allocation).why for allocation in pending}
        if reasons and reasons != self._reported:
            ident, reason = next(iter(reasons.items()))
            others = f" (and {len(reasons) - 1} others)" if len(reasons) > 1 else ""
            self._context.log(
                LogLevel.WARNING, f"{ident}{others} is waiting for an address: {reason}; see 'weave status ipam'"
            )
        self._reported = reasons
        return ()

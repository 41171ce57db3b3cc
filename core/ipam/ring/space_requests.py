"""Requests address space from other hosts, trying one owner after another until one grants some.

The allocator calls `keep` with the ranges that its pending requests need. This module sends a `SpaceAsk` to the owner
that appears to have the most free addresses. If that owner refuses, or does not respond within `SILENCE_MS`, the next
one is tried. When all have refused, the request backs off for `REST_MS`, or until range ownership or reachability
changes. In a large network the owner is chosen at random, weighted by free space, because hundreds of new hosts may
send requests at once.

A host that has just failed still counts as reachable for a minute. In a small network, directly connected owners are
therefore tried first, and an owner that does not respond within `PROMPT_MS` moves to the end of the queue.
A request is repeated over each new connection to its owner, whose agent may have missed it during a restart. A restart
behind a relay may change no fact and no route, so a relayed request is repeated every `REPEAT_MS` instead.

A grant arrives as a replicated record rather than as a response; the allocator then stops requesting the range.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum

from core.context import Context
from core.facts.types import NOBODY
from core.ipam.removal.takeover_votes import takeovers
from core.ipam.ring.ring import Ring, rank_of
from core.ipam.ring.ring_membership import RingMembership
from core.ordered_set import OrderedSet
from core.protocol.messages import SpaceAsk, SpaceRefused
from core.types import Address, LinkId, PeerName

TIMER = "ipam/ask"
SILENCE_MS = 10_000
"""Request and grant must each cross the mesh and be written to a disk. Weave Net waited forever."""
PROMPT_MS = 1_000
"""A host that is up normally answers within this time. If it is only slow, two hosts grant a block."""
REPEAT_MS = 2_000
"""The interval at which a relayed request is repeated. An owner ignores a repetition while its grant is in transit."""
REST_MS = 15_000
"""The backoff between rounds. Polling is needed, because an owner may release addresses without updating its hint."""
AGAIN_MS = 500
"""Pause after a grant: our claim to it must reach the grantor before that grants more."""
CLAIM_ROUNDS_MAX = 5
"""Fruitless rounds after which a request for one particular address is refused. Source: Weave Net's `claim`."""
WHY_SIZE_MAX = 200
"""Length to which a peer's reason is cut, in characters."""

WantedRange = tuple[Address, Address, bool]
"""First address, one past the last, and whether all of the range is wanted (true) or any part of it."""


class Outcome(Enum):
    """An owner's response, or the reason why no request was sent to it."""

    REFUSED = "refused"
    FULL = "full"
    """Its claims show no free address in the range, so no request was sent."""
    SILENT = "silent"
    UNREACHABLE = "unreachable"
    ELSEWHERE = "elsewhere"
    """It has moved to another ring."""


ASKED = (Outcome.REFUSED, Outcome.SILENT)


@dataclass
class _Request:
    """A range of which this host needs some or all addresses."""

    key: WantedRange
    tried: dict[PeerName, Outcome] = field(default_factory=dict)
    """Outcome by owner, in this round."""
    slow: OrderedSet[PeerName] = field(default_factory=OrderedSet)
    """Owners that have not responded within `PROMPT_MS`."""
    has_short_timeout: bool = False
    """The donor has only `PROMPT_MS` to respond."""
    donor: PeerName | None = None
    """The owner whose response is outstanding; None during backoff."""
    connection: LinkId | None = None
    """The connection to the donor over which the request was last sent; None if it was relayed."""
    due_ms: int = 0
    """When to continue, on the monotonic clock."""
    asked_ms: int = 0
    """When the donor was asked, on the monotonic clock."""
    repeat_ms: int | None = None
    """When to send the request again to the owners behind relays that have not responded; None if there are none."""
    rounds: int = 0
    """Rounds that ended after a full backoff; rounds that a change cuts short do not count."""
    is_pausing: bool = False
    """Something was granted lately, so the next round starts after `AGAIN_MS`, whatever changes."""
    refusal: str = ""
    """Why the owner refused the one address that was wanted."""


class SpaceRequests:
    """All requests for space of this host."""

    def __init__(self, context: Context, ring: Ring, membership: RingMembership) -> None:
        self._context = context
        self._ring = ring
        self._membership = membership
        self._requests: dict[WantedRange, _Request] = {}
        self._due_ms: int | None = None

    def __bool__(self) -> bool:
        return bool(self._requests)

    def keep(self, keys: Iterable[WantedRange]) -> None:
        """Request exactly these ranges: start new requests, and drop those that are no longer needed."""
        wanted = dict.fromkeys(keys)
        for key in [key for key in self._requests if key not in wanted]:
            del self._requests[key]
        for key in wanted:
            if key not in self._requests:
                self._requests[key] = _Request(key)
                self._advance(self._requests[key])
        self._set_timer()

    def changed(self) -> None:
        """Start a new round of all resting requests, because the ring or a link has changed, and repeat lost ones."""
        for request in self._requests.values():
            if request.donor is not None:
                # The owners that this round has skipped may qualify now.
                request.tried = {owner: it for owner, it in request.tried.items() if it in ASKED}
                # The deadline stays, so that an owner whose connection flaps is given up like any other.
                if self._context.network.connection_to(request.donor) not in (None, request.connection):
                    self._send(request, request.donor)
            elif not request.is_pausing:
                request.tried.clear()
                self._advance(request)
        self._set_timer()

    def given(self) -> None:
        """Restart requests for any space soon: some has arrived, and more may be needed."""
        for request in self._requests.values():
            if not request.key[2]:
                request.tried.clear()
                request.donor, request.is_pausing = None, True
                request.due_ms = self._context.at.mono_ms + AGAIN_MS
        self._set_timer()

    def refused(self, source: PeerName, body: SpaceRefused) -> None:
        """Handle the refusal of an owner."""
        for request in self._requests.values():
            lo, hi, exact = request.key
            if request.donor != source or (lo, hi) != (body.lo, body.hi):
                continue
            request.tried[source] = Outcome.REFUSED
            if exact and self._ring.view().owner_at(lo) == source:
                self._context.mark("ipam.claim-refused")
                request.refusal = body.why[:WHY_SIZE_MAX]
            self._advance(request)
        self._set_timer()

    def timer(self) -> None:
        """Continue the requests that are due."""
        self._due_ms = None
        now = self._context.at.mono_ms
        for request in self._requests.values():
            if request.repeat_ms is not None and request.repeat_ms <= now < request.due_ms:
                self._repeat(request)
            if request.due_ms > now:
                continue
            if request.donor is None:
                request.tried.clear()
                request.rounds += 1
            elif request.has_short_timeout:
                request.slow.add(request.donor)
            else:
                self._context.mark("ipam.owner-silent")
                request.tried[request.donor] = Outcome.SILENT
            self._advance(request)
        self._set_timer()

    def choose_among(self, ranges: Iterable[tuple[Address, Address]]) -> tuple[tuple[WantedRange, ...], bool]:
        """Return what to request for space in any one of several ranges, and whether a grant may still arrive.

        The ranges are tried one after another, the largest first. Those that were tried stay in the result, so that
        `keep` remembers their outcome. O(ranges log ranges + runs of the ring).
        """
        keys = [(lo, hi, False) for lo, hi in ranges]
        started = tuple(key for key in keys if key in self._requests)
        requests = [self._requests[key] for key in started]
        donors = {request.donor: request.asked_ms for request in requests if request.donor is not None}
        is_prompt = any(self._context.at.mono_ms < asked_ms + PROMPT_MS for asked_ms in donors.values())
        if is_prompt or any(request.is_pausing for request in requests):
            return started, True
        view = self._ring.view()
        for key in sorted((key for key in keys if key not in self._requests), key=lambda key: key[0] - key[1]):
            owners = dict.fromkeys(run.owner for run in view.between(key[0], key[1]))
            if any(owner not in donors and self._may_grant(owner, key) for owner in owners):
                return (*started, key), True
        return started, bool(donors)

    def tried(self, key: WantedRange) -> dict[PeerName, Outcome]:
        """Return the outcomes of a request in this round, by owner."""
        request = self._requests.get(key)
        return {} if request is None else dict(request.tried)

    def owner_count(self, key: WantedRange) -> int:
        """Return how many other hosts own anything in a range."""
        return sum(1 for owner in self._ring.view().owners(key[0], key[1]) if owner != self._context.me)

    def donor(self, key: WantedRange) -> PeerName | None:
        """Return the owner whose response is outstanding."""
        request = self._requests.get(key)
        return None if request is None else request.donor

    def is_on_other_ring(self, owner: PeerName) -> bool:
        """Return whether an owner is skipped because it has moved to another ring."""
        return self._membership.is_on_other_ring(owner)

    def void_grant(self, address: Address) -> tuple[PeerName | None, PeerName | None]:
        """Return the grantor of an address without a known owner, and the peer removing it; None if unknown."""
        here = self._ring.view().claims_at(address)
        void = [(rank_of(claim), writer) for writer, claim in here if claim.owner == NOBODY]
        grantor = max(void)[1] if void else None
        for taker, record in sorted(takeovers(self._context).items()):
            if grantor in self._context.facts.fences and grantor in record.targets:
                return grantor, taker
        return grantor, None

    def stalled_removers(self, key: WantedRange) -> list[PeerName]:
        """Return the unreachable hosts whose unfinished removals may have made an owner refuse a request.

        A host that is being removed grants no space, and gets none from the hosts that have voted for its removal.
        """
        refusers = [owner for owner, outcome in self.tried(key).items() if outcome is Outcome.REFUSED]
        if not refusers:
            return []
        parties = (self._context.me, *refusers)
        removals = sorted(takeovers(self._context).items())
        removers = [remover for remover, record in removals if any(peer in record.targets for peer in parties)]
        return [remover for remover in removers if not self._context.network.reachable(remover)]

    def failure(self, key: WantedRange) -> str:
        """Return why a request for one particular address has failed; empty while it may succeed."""
        request = self._requests.get(key)
        if request is None:
            return ""
        if request.refusal:
            return request.refusal
        return "it is not responding" if request.rounds >= CLAIM_ROUNDS_MAX else ""

    def _advance(self, request: _Request) -> None:
        """Send the request to the next owner, or back off."""
        exact = request.key[2]
        request.is_pausing = False
        request.repeat_ms = None
        network, ranked = self._context.network, self._ranked(request)
        for index, (hint, owner) in enumerate(ranked):
            if self._membership.is_on_other_ring(owner):
                request.tried[owner] = Outcome.ELSEWHERE
            elif not hint and not exact:
                request.tried[owner] = Outcome.FULL
            elif network.reachable(owner) and self._send(request, owner):
                if request.tried:
                    self._context.mark("ipam.asked-next-owner")
                has_choice = any(free and network.reachable(other) for free, other in ranked[index + 1 :])
                request.asked_ms = self._context.at.mono_ms
                request.donor, request.has_short_timeout = owner, has_choice and owner not in request.slow
                request.due_ms = self._context.at.mono_ms + (PROMPT_MS if request.has_short_timeout else SILENCE_MS)
                return
            else:
                self._context.mark("ipam.owner-unreachable")
                request.tried[owner] = Outcome.UNREACHABLE
        if request.tried:
            self._context.mark("ipam.nobody-gives")
        request.donor = None
        request.due_ms = self._context.at.mono_ms + REST_MS
        self._repeat(request)

    def _send(self, request: _Request, owner: PeerName) -> bool:
        """Send the request to an owner; return False if there is no route."""
        network, is_ephemeral = self._context.network, self._context.config.ephemeral_ms > 0
        connection = network.connection_to(owner)
        if connection is None:
            request.repeat_ms = self._context.at.mono_ms + REPEAT_MS
        request.connection = connection
        return network.send_to(owner, SpaceAsk(*request.key, self._ring.ring_id, is_ephemeral=is_ephemeral))

    def _repeat(self, request: _Request) -> None:
        """Send a relayed request to the donor again, or during the backoff to the owners that were silent."""
        network, request.repeat_ms = self._context.network, None
        silent = (owner for owner, outcome in request.tried.items() if outcome is Outcome.SILENT)
        behind_relays = [owner for owner in silent if network.connection_to(owner) is None]
        # The donor may have become a neighbour since the relay lost the request.
        for owner in behind_relays if request.donor is None else [request.donor]:
            if network.reachable(owner):
                self._send(request, owner)

    def _may_grant(self, owner: PeerName, key: WantedRange) -> bool:
        """Return whether `_advance` would send a request to an owner."""
        is_available = owner != self._context.me and self._context.network.reachable(owner)
        return is_available and not self.is_on_other_ring(owner) and self._ring.view().free_hint(owner, *key[:2]) > 0

    def _ranked(self, request: _Request) -> list[tuple[int, PeerName]]:
        """Return the owners that were not tried yet, in the order in which to try them, each with its free hint."""
        (lo, hi, _), context, view = request.key, self._context, self._ring.view()
        owners = [owner for owner in view.owners(lo, hi) if owner != context.me and owner not in request.tried]
        ranked = sorted(((view.free_hint(owner, lo, hi), owner) for owner in owners), key=lambda entry: -entry[0])
        if context.is_large:
            weights = [hint * context.network.reachable(owner) for hint, owner in ranked]
            if any(weights):
                (drawn,) = context.entropy.choices(range(len(ranked)), weights)
                ranked.insert(0, ranked.pop(drawn))
        else:
            ranked.sort(key=lambda entry: context.network.connection_to(entry[1]) is None)
        return sorted(ranked, key=lambda entry: entry[1] in request.slow)

    def _set_timer(self) -> None:
        times = (at_ms for request in self._requests.values() for at_ms in (request.due_ms, request.repeat_ms))
        due = min((at_ms for at_ms in times if at_ms is not None), default=None)
        if due != self._due_ms:
            self._due_ms = due
            self._context.timer(TIMER, None if due is None else due - self._context.at.mono_ms)

"""Tells the network where addresses are now, with gratuitous ARP and unsolicited neighbour advertisements.

A host or container that has talked to an address keeps its MAC address in a neighbour cache, for up to a minute after
the address has moved to another container. So each address that comes to an interface is announced. The kernel's driver
does that when it brings an interface up, or gives the bridge an address. This module does it, with the effect
`Announce`, for

- an address that comes to an interface which is up already;
- hosts that were out of reach when an address came: once they are within reach again, twice, because the host that has
  lost the address may need a moment to take it off its interface;
- hosts that may have missed the announcement because frames got lost: an address is announced again, twice, whenever
  the fact of a link between any two hosts is written (it has failed, come back, changed its transport or lost frames),
  for as long as a neighbour cache may hold the MAC address of another container that had it. A host cannot always know
  whether there was one. The same happens when a path of this host comes up: without a session, no fact can say so;
- containers of a host that was without its bridge: once its overlay port is a port of the bridge again, the host
  repeats its own announcements, and writes the fact of a link, on which the others repeat theirs;
- everything that an earlier run of this agent had attached: it may have ended before it announced that;
- every address that has come, once more after some seconds: a path may have failed at that moment, unnoticed.

Links that change all the time cost little: a round begins at most every `ROUND_MS`, and a host repeats announcements
for at most `BURST_MAX` interfaces in `BURST_MS`, 256 a second. In a large network some link changes all the time, some
host is always away, and every announcement costs every host. So repetitions for links are further apart the more hosts
there are, and a host that is back hears only of addresses that are new or may have come from there.

Source: RFC 5227 §3 (ARP), RFC 4861 §7.2.6 (IPv6).
"""

from __future__ import annotations

from dataclasses import replace
from typing import TypeVar

from core.attach.interfaces import Interfaces
from core.attach.subnet_isolation import cidrs_of
from core.component import Component
from core.context import Context
from core.effects import Announce
from core.events import OpsDone, PathUp
from core.facts.keys import read_attachment_key, turn_key
from core.facts.types import AttachmentRecord, LinkRecord, TurnRecord, put
from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import (
    Again,
    EndpointAddress,
    EndpointUp,
    HandedPair,
    Refused,
    Verb,
    VxlanPort,
)
from core.kernel.plan import AttachmentId, attachment_of
from core.types import PeerName

T = TypeVar("T")

TIMER = "heralds/"
"""Recordings hold the names of these timers, so they stay."""
ROUND, MORE, AGAIN = f"{TIMER}round", f"{TIMER}more", f"{TIMER}again"
AFTER_MS = 150
"""From a change of topology to the first round: by then the kernels have the new trees, and facts have been
exchanged."""
ROUND_MS = 550
"""Between the starts of two rounds."""
ROUNDS = 2
"""Rounds after the last change."""
HOSTS_PER_ROUND = 32
"""So many other hosts put `ROUND_MS` between two repetitions for links: with 1,000 hosts, an address gets at most 4."""
ATTACHMENTS_MAX = 1024
"""Attachments that are remembered for repeated announcements; of more, the oldest are forgotten."""
BURST_MAX = 64
"""Attachments in one burst: each costs the driver a socket, and every host a few frames."""
BURST_MS = 250
"""Between two bursts."""
AGAIN_MS = 4_000
"""From an announcement to its repetition. A path that carries nothing is given up after 2.5 s at most, and another is
taken."""
CACHED_MS = 60_000
"""A neighbour cache in use holds a MAC address that no longer answers for at most this time: Linux asks after 45 s at
most, then waits for 5 s, and for 3 s more."""

FAILED = (Again, Refused)
TOLD_BY_DRIVER = (EndpointUp, HandedPair, BridgeAddress)
"""When the driver creates one of these, it announces the addresses itself."""


class GratuitousArp(Component):
    """Decides what to announce again, and when."""

    timers = (TIMER,)

    def __init__(self, context: Context, interfaces: Interfaces) -> None:
        self._context = context
        self._interfaces = interfaces
        self._links = context.facts.watch(LinkRecord)
        self._reached: frozenset[PeerName] | None = None
        found = [read_attachment_key(key) for key, _ in context.facts.of(context.me, AttachmentRecord)]
        everybody = frozenset((context.me, *context.facts.peers()))
        self._missed_by: dict[AttachmentId, frozenset[PeerName]] = dict.fromkeys(found[-ATTACHMENTS_MAX:], everybody)
        """The peers that have missed each announcement. Our own name stands for the containers of this host."""
        self._rounds_left_of: dict[PeerName, int] = {}
        """Peers that have come within reach, and how many rounds they still get."""
        self._new_until_ms: dict[AttachmentId, int] = {}
        """Interfaces with a new address, and until when a neighbour cache may hold an old MAC address for it."""
        self._rounds = 0
        """Rounds that are still to come since frames may have got lost."""
        self._next_repetition_ms = 0
        """Time of the next of these at the earliest."""
        self._is_round_due = False
        self._due: dict[AttachmentId, None] = {}
        """Attachments to announce as soon as the limit of a burst allows."""
        self._next_burst_ms = 0
        """Time of the next burst at the earliest."""
        self._uncertain: dict[EndpointAddress | EndpointUp, None] = {}
        """Objects whose operation has failed, and may have taken effect all the same."""
        self._repeat_at_ms: dict[AttachmentId, int] = {}
        """When to repeat the announcement of a new address."""

    def ops_done(self, event: OpsDone) -> None:
        """Announce the addresses that have come to interfaces which were up already."""
        done = []
        for op, result in event.results:
            if op.verb is not Verb.REMOVE and not isinstance(result, FAILED):
                done.append(op.object)
            elif op.verb is not Verb.REMOVE and isinstance(op.object, EndpointAddress | EndpointUp):
                # A failed operation may have taken effect all the same.
                self._uncertain[op.object] = None
        told = {attachment_of(item): None for item in done if isinstance(item, TOLD_BY_DRIVER)}
        added: dict[AttachmentId, dict[str, None]] = {}
        for item in done:
            attachment = attachment_of(item)
            if attachment is not None and attachment in told:
                self._arrived(attachment)
            elif attachment is not None and isinstance(item, EndpointAddress):
                added.setdefault(attachment, {})[item.cidr] = None
        for attachment, cidrs in added.items():
            record = self._interfaces.kernel_state(attachment)
            if record is not None:
                self._arrived(attachment)
                addresses = tuple(text for text in record.addresses if text in cidrs)
                self._announce(attachment, replace(record, addresses=addresses))
        if any(isinstance(item, VxlanPort) for item in done):
            self._begin_anew()

    def path_up(self, _event: PathUp) -> None:
        """Announce again what is new, because frames may have got lost on this path."""
        self._repeat_new()
        self._plan_round(AFTER_MS)

    def settle(self) -> None:
        """Announce what the kernel turns out to have although the operation seemed to fail."""
        for item in tuple(self._uncertain):
            attachment = (item.container, item.ifname)
            record = self._interfaces.kernel_state(attachment)
            if record is None:
                continue
            addresses = record.addresses if isinstance(item, EndpointUp) else (item.cidr,)
            if all(text in record.addresses for text in addresses):
                del self._uncertain[item]
                self._arrived(attachment)
                self._announce(attachment, replace(record, addresses=addresses))

    def adopted(self, attachment: AttachmentId) -> None:
        """Announce an interface that was found in the kernel: switches may have learned it on another port."""
        self._arrived(attachment)
        self._repeat_new()
        self._plan_round(0)

    def left(self, attachment: AttachmentId) -> None:
        """Forget an interface that is gone."""
        self._uncertain = {item: None for item in self._uncertain if (item.container, item.ifname) != attachment}
        for attachments in (self._missed_by, self._new_until_ms, self._due, self._repeat_at_ms):
            attachments.pop(attachment, None)

    def facts_changed(self) -> None:
        """Note which peers are within reach, and whether links have changed; start rounds for both."""
        reached = self._context.network.reached
        before, self._reached = self._reached, reached
        if before is not reached and self._missed_by:
            back = reached | {self._context.me} if before is None else reached - before
            self._rounds_left_of.update(dict.fromkeys(sorted(back), ROUNDS))
        if self._links:
            self._links.clear()
            self._repeat_new()
        self._plan_round(AFTER_MS)

    def timer(self, name: str) -> None:
        """Announce what is due, one burst at a time."""
        if name == AGAIN:
            now_ms = self._context.at.mono_ms
            for attachment in [attachment for attachment, due_ms in self._repeat_at_ms.items() if due_ms <= now_ms]:
                del self._repeat_at_ms[attachment]
                self._due[attachment] = None
            if self._repeat_at_ms:
                self._context.timer(AGAIN, min(self._repeat_at_ms.values()) - now_ms)
        elif name == ROUND:
            self._begin_round()
        self._announce_due()

    def _repeat_new(self) -> None:
        """Let new addresses be announced in the next rounds, because frames may have got lost until now."""
        now_ms = self._context.at.mono_ms
        self._new_until_ms = {
            attachment: until_ms for attachment, until_ms in self._new_until_ms.items() if now_ms < until_ms
        }
        self._rounds = ROUNDS if self._new_until_ms else 0

    def _plan_round(self, after_ms: int) -> None:
        """Set the timer for the next round if there is one to come, and it is not set already."""
        if not self._is_round_due and (self._rounds_left_of or self._rounds):
            self._is_round_due = True
            self._context.timer(ROUND, after_ms)

    def _begin_round(self) -> None:
        """Begin a round: collect what is due for peers that are back, and because links have changed."""
        now_ms = self._context.at.mono_ms
        pause_ms = (len(self._context.facts.peers()) - 1) // HOSTS_PER_ROUND * ROUND_MS
        self._due.update(
            (attachment, None)
            for attachment, who in self._missed_by.items()
            if not who.isdisjoint(self._rounds_left_of)
            and (not pause_ms or self._context.me in who or self._may_be_mistaken(attachment))
        )
        if self._rounds and now_ms >= self._next_repetition_ms:
            self._rounds, self._next_repetition_ms = self._rounds - 1, now_ms + pause_ms
            self._due.update((one, None) for one, until_ms in self._new_until_ms.items() if now_ms < until_ms)
        told = frozenset(peer for peer, rounds in self._rounds_left_of.items() if rounds == 1)
        self._rounds_left_of = {peer: rounds - 1 for peer, rounds in self._rounds_left_of.items() if rounds > 1}
        if told:
            left = ((attachment, who - told) for attachment, who in self._missed_by.items())
            self._missed_by = {attachment: who for attachment, who in left if who}
        self._is_round_due = False
        self._plan_round(ROUND_MS)

    def _may_be_mistaken(self, attachment: AttachmentId) -> bool:
        """Say whether a host that was away may still take an address for another container's: it is new, or was given
        by hand, or was taken from another host."""
        context, universe = self._context, self._context.config.universe
        return context.at.mono_ms < self._new_until_ms.get(attachment, 0) or any(
            universe is None
            or cidr.address not in universe
            or context.facts.get(context.me, turn_key(cidr.address), TurnRecord) is not None
            for cidr in cidrs_of(self._interfaces.kernel_state(attachment))
        )

    def _announce_due(self) -> None:
        """Announce what is due, as far as the limit of a burst allows, and set the timer for the rest."""
        now_ms = self._context.at.mono_ms
        if self._due and now_ms >= self._next_burst_ms:
            self._next_burst_ms = now_ms + BURST_MS
            for attachment in tuple(self._due)[:BURST_MAX]:
                del self._due[attachment]
                record = self._interfaces.kernel_state(attachment)
                if record is not None:
                    self._announce(attachment, record)
        if self._due:
            self._context.timer(MORE, self._next_burst_ms - now_ms)

    def _arrived(self, attachment: AttachmentId) -> None:
        """Note that an address has come to an interface. Peers within reach hear of it now; the others are
        remembered."""
        now_ms = self._context.at.mono_ms
        if not self._repeat_at_ms:
            self._context.timer(AGAIN, AGAIN_MS)
        self._repeat_at_ms[attachment] = now_ms + AGAIN_MS
        self._missed_by.pop(attachment, None)
        # Frames may not find the way yet to hosts that have just come back.
        away = frozenset(self._context.facts.peers()) - ((self._reached or frozenset()) - self._rounds_left_of.keys())
        away -= {self._context.me}
        if away:
            _store_newest(self._missed_by, attachment, away)
        _store_newest(self._new_until_ms, attachment, now_ms + CACHED_MS)

    def _begin_anew(self) -> None:
        """Have all hosts announce again what is new, because the containers here were cut off from all others."""
        self._repeat_new()
        self._plan_round(AFTER_MS)
        context = self._context
        link = next(iter(context.facts.of(context.me, LinkRecord)), None)
        if link is not None:
            context.mark("heralds.asked")
            context.write(put(*link))

    def _announce(self, attachment: AttachmentId, record: AttachmentRecord) -> None:
        if record.addresses:
            self._context.emit(Announce(*attachment, record.mac, record.addresses))


def _store_newest(attachments: dict[AttachmentId, T], attachment: AttachmentId, value: T) -> None:
    """Store a value for an attachment as the newest, and forget the oldest if there are too many."""
    attachments.pop(attachment, None)
    attachments[attachment] = value
    if len(attachments) > ATTACHMENTS_MAX:
        del attachments[next(iter(attachments))]

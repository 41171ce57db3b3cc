"""Announces newly assigned addresses with gratuitous ARP and unsolicited neighbour advertisements.

After an IP address moves to another container, neighbour caches keep the old MAC address for up to a minute. A host
cannot always know whether an address was in use before, so it announces every address that it assigns. Announcements
can be lost, so this module repeats them, at a limited rate: with exponential backoff for some seconds, and again when
connectivity between hosts changes.

Announcements are repeated for 15 seconds, because a path can fail briefly without being detected. Networks with more
than 32 hosts repeat them less often.

Source: RFC 5227 §3 (ARP), RFC 4861 §7.2.6 (IPv6).
"""

from collections.abc import Iterable
from dataclasses import replace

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
    BroadcastTree,
    ContainerAddress,
    ContainerLinkUp,
    LibnetworkVeth,
    Refused,
    RetryLater,
    Verb,
    VxlanPort,
)
from core.kernel.plan import AttachmentId, attachment_of
from core.ordered_set import OrderedSet
from core.types import PeerName

TIMER = "heralds/"
"""Do not rename these timers, because recordings contain their names."""
ROUND, MORE, AGAIN = f"{TIMER}round", f"{TIMER}more", f"{TIMER}again"
AFTER_MS = 150
"""The delay from a topology change to the first round, by which time facts and broadcast trees have converged."""
ROUND_MS = 550
"""Between the starts of two rounds."""
ROUNDS = 2
"""Rounds after the last change."""
HOSTS_PER_ROUND = 32
"""Each multiple of this many hosts adds `ROUND_MS` between repetitions. With 1,000 hosts, an address gets at most 4."""
ATTACHMENTS_MAX = 1024
"""The number of attachments that are tracked for repeated announcements. The oldest are evicted."""
BURST_MAX = 64
"""Attachments in one burst: each costs the driver a socket, and every host a few frames."""
BURST_MS = 250
"""Between two bursts."""
BACKOFF_MS = (1_000, 3_000, 7_000, 15_000)
"""When an announcement is repeated, to cover losses that this host cannot observe: another host may install its
broadcast trees late, and an idle path may fail and recover between two probes."""
BACKOFF_LARGE_MS = (4_000,)
"""The same with more than `HOSTS_PER_ROUND` hosts, and only for the first announcement. Failover from a dead path that
carries traffic takes at most 2.5 s."""
PATH_MS = 10_000
"""How long after a peer has reconnected its data path may come up. Its missed addresses count as new for that long."""
CACHED_MS = 60_000
"""The longest that an active neighbour cache keeps a stale MAC address. Linux marks it stale after at most 45 s, waits
5 s, and then probes for 3 s."""

FAILED = (RetryLater, Refused)
ANNOUNCED_BY_DRIVER = (ContainerLinkUp, LibnetworkVeth, BridgeAddress)
"""When the driver creates one of these, it announces the addresses itself."""


class GratuitousArp(Component):
    """Decides what to announce again, and when.

    An address counts as new for `CACHED_MS` after its assignment. After an agent restart all addresses count as new,
    because the agent does not know which announcements arrived. So do those that peers return after the loss of the
    journal. New addresses are announced again in these cases:
    - Any host writes a link fact, because a link failed, recovered, changed transport or lost frames.
    - A transport to a neighbour comes up. No link fact can report that while the two agents are not connected.
    - The kernel has received a new broadcast tree. A full disk can delay that until long after the link facts.
    - This host has caught up with its peers. After a reinstall, the other hosts learn this host's short ID only then,
      and drop its frames until they do.
    - The overlay port is back in a bridge that was missing (`_restart`).

    An announcement is also repeated when a host that missed it becomes reachable. It is repeated twice, because the
    previous holder may need a moment to remove the address.
    """

    timers = (ROUND, MORE, AGAIN)

    def __init__(self, context: Context, interfaces: Interfaces) -> None:
        self._context = context
        self._interfaces = interfaces
        self._links = context.facts.watch(LinkRecord)
        self._reached: frozenset[PeerName] | None = None
        self._was_in_sync = False
        self._adopted = context.facts.adopted(context.me)
        """The newest of this host's previous incarnations whose attachments are known."""
        all_peers = frozenset((context.me, *context.facts.peers()))
        self._missed_by: dict[AttachmentId, frozenset[PeerName]] = dict.fromkeys(self._attachments(), all_peers)
        """The peers that have missed each announcement. Our own name stands for the containers of this host."""
        self._rounds_left_of: dict[PeerName, int] = {}
        """Peers that have become reachable, with the number of rounds that remain for each."""
        self._new_until_ms: dict[AttachmentId, int] = {}
        """Interfaces with a new address, and until when a neighbour cache may hold an old MAC address for it."""
        self._rounds = 0
        """The remaining rounds after a possible loss of frames."""
        self._next_repetition_ms = 0
        """The earliest time for the next of these rounds."""
        self._is_round_due = False
        self._due: OrderedSet[AttachmentId] = OrderedSet()
        """Attachments to announce as soon as the limit of a burst allows."""
        self._next_burst_ms = 0
        """The earliest time for the next burst."""
        self._uncertain: OrderedSet[ContainerAddress | ContainerLinkUp] = OrderedSet()
        """Objects whose operation has failed, and may have taken effect all the same."""
        self._repeat_at_ms: dict[AttachmentId, list[int]] = {}
        """The remaining times of each announcement's backoff, ascending."""

    def ops_done(self, event: OpsDone) -> None:
        """Announce addresses that were added to interfaces that were already up.

        The kernel driver (`datapath/`) sends the first announcement in all other cases (`ANNOUNCED_BY_DRIVER`).
        """
        done = []
        for op, result in event.results:
            if op.verb is not Verb.REMOVE and not isinstance(result, FAILED):
                done.append(op.object)
            elif op.verb is not Verb.REMOVE and isinstance(op.object, ContainerAddress | ContainerLinkUp):
                # A failed operation may have taken effect all the same.
                self._uncertain.add(op.object)
        announced = {attachment_of(item): None for item in done if isinstance(item, ANNOUNCED_BY_DRIVER)}
        added: dict[AttachmentId, OrderedSet[str]] = {}
        for item in done:
            attachment = attachment_of(item)
            if attachment is not None and attachment in announced:
                self._arrived(attachment)
            elif attachment is not None and isinstance(item, ContainerAddress):
                added.setdefault(attachment, OrderedSet()).add(item.cidr)
        for attachment, cidrs in added.items():
            record = self._interfaces.kernel_state(attachment)
            if record is not None:
                self._arrived(attachment)
                addresses = tuple(text for text in record.addresses if text in cidrs)
                self._announce(attachment, replace(record, addresses=addresses))
        if any(isinstance(item, VxlanPort) for item in done):
            self._restart()
        elif any(isinstance(item, BroadcastTree) for item in done):
            self._repeat_new()
            self._plan_round(AFTER_MS)

    def path_up(self, _event: PathUp) -> None:
        """Repeat the announcements of new addresses, because frames may have been lost on this path."""
        self._repeat_new()
        self._plan_round(AFTER_MS)

    def settle(self) -> None:
        """Announce addresses that the kernel has, although the operation to add them reported a failure."""
        for item in tuple(self._uncertain):
            attachment = (item.container, item.ifname)
            record = self._interfaces.kernel_state(attachment)
            if record is None:
                continue
            addresses = record.addresses if isinstance(item, ContainerLinkUp) else (item.cidr,)
            if all(text in record.addresses for text in addresses):
                self._uncertain.remove(item)
                self._arrived(attachment)
                self._announce(attachment, replace(record, addresses=addresses))

    def adopted(self, attachment: AttachmentId) -> None:
        """Announce an interface that was found in the kernel: switches may have learned it on another port."""
        self._arrived(attachment)
        self._repeat_new()
        self._plan_round(0)

    def left(self, attachment: AttachmentId) -> None:
        """Forget an interface that is gone."""
        self._uncertain = OrderedSet(item for item in self._uncertain if (item.container, item.ifname) != attachment)
        for attachments in (self._missed_by, self._new_until_ms, self._repeat_at_ms):
            attachments.pop(attachment, None)
        self._due.discard(attachment)

    def facts_changed(self) -> None:
        """Schedule announcement rounds for peers that have become reachable, and for link changes."""
        reached = self._context.network.reached
        before, self._reached = self._reached, reached
        if before is None:
            self._new_until_ms.update(dict.fromkeys(self._missed_by, self._context.at.mono_ms + CACHED_MS))
        elif before is not reached and (lost := before - reached):
            self._may_have_missed(lost)
        if before is not reached and self._missed_by:
            back = reached | {self._context.me} if before is None else reached - before
            self._rounds_left_of.update(dict.fromkeys(sorted(back), ROUNDS))
        if (adopted := self._context.facts.adopted(self._context.me)) != self._adopted:
            self._adopted = adopted
            for attachment in self._attachments():
                self._arrived(attachment)
            self._repeat_new()
        was_in_sync, self._was_in_sync = self._was_in_sync, self._context.in_sync
        if self._links or (self._was_in_sync and not was_in_sync):
            self._links.clear()
            self._repeat_new()
        self._plan_round(AFTER_MS)

    def timer(self, name: str) -> None:
        """Announce what is due, one burst at a time."""
        if name == AGAIN:
            self._continue_backoff()
        elif name == ROUND:
            self._begin_round()
        self._announce_due()

    def _attachments(self) -> list[AttachmentId]:
        records = self._context.facts.of(self._context.me, AttachmentRecord)
        return [read_attachment_key(key) for key, _ in records][-ATTACHMENTS_MAX:]

    def _start_backoff(self, attachments: Iterable[AttachmentId], delays_ms: tuple[int, ...]) -> None:
        """Schedule the repetitions of announcements that are sent now."""
        for attachment in attachments:
            self._repeat_at_ms[attachment] = [self._context.at.mono_ms + delay_ms for delay_ms in delays_ms]
        self._set_backoff_timer()

    def _continue_backoff(self) -> None:
        """Collect the repetitions that are due."""
        now_ms = self._context.at.mono_ms
        for attachment, times_ms in tuple(self._repeat_at_ms.items()):
            if times_ms[0] <= now_ms:
                self._due.add(attachment)
                times_ms[:] = [at_ms for at_ms in times_ms if now_ms < at_ms]
            if not times_ms:
                del self._repeat_at_ms[attachment]
        self._set_backoff_timer()

    def _set_backoff_timer(self) -> None:
        if self._repeat_at_ms:
            due_ms = min(times_ms[0] for times_ms in self._repeat_at_ms.values())
            self._context.timer(AGAIN, max(due_ms - self._context.at.mono_ms, 0))

    def _pause_ms(self) -> int:
        """Return the extra time between two repetitions after link changes; 0 unless the network is large."""
        return (len(self._context.facts.peers()) - 1) // HOSTS_PER_ROUND * ROUND_MS

    def _may_have_missed(self, peers: frozenset[PeerName]) -> None:
        """Record that peers that have become unreachable may have missed all recent announcements.

        A failure is detected late, and a previous holder behind it can keep neighbour caches stale indefinitely.
        """
        for attachment, until_ms in self._new_until_ms.items():
            if self._context.at.mono_ms < until_ms:
                _store_newest(self._missed_by, attachment, self._missed_by.get(attachment, frozenset()) | peers)

    def _repeat_new(self) -> None:
        """Include new addresses in the next rounds, because frames may have been lost."""
        now_ms = self._context.at.mono_ms
        self._new_until_ms = {
            attachment: until_ms for attachment, until_ms in self._new_until_ms.items() if now_ms < until_ms
        }
        self._rounds = ROUNDS if self._new_until_ms else 0

    def _plan_round(self, after_ms: int) -> None:
        """Set the timer for the next round, if one is needed and the timer is not already set."""
        if not self._is_round_due and (self._rounds_left_of or self._rounds):
            self._is_round_due = True
            self._context.timer(ROUND, after_ms)

    def _begin_round(self) -> None:
        """Start a round by collecting the announcements that are due for returning peers and for link changes.

        Rounds start at most every `ROUND_MS`, so flapping links cost little. In a large network some link is always
        changing, and every announcement reaches every host. The interval between repetitions therefore grows with the
        number of hosts, and a returning host triggers announcements only for addresses that are new or may have moved
        away from it.
        """
        now_ms, pause_ms = self._context.at.mono_ms, self._pause_ms()
        self._repeat_missed(is_large=pause_ms > 0)
        if self._rounds and now_ms >= self._next_repetition_ms:
            self._rounds, self._next_repetition_ms = self._rounds - 1, now_ms + pause_ms
            self._due.add_all(key for key, until_ms in self._new_until_ms.items() if now_ms < until_ms)
        if pause_ms <= 0:
            self._start_backoff(self._due, BACKOFF_MS)
        finished = frozenset(peer for peer, rounds in self._rounds_left_of.items() if rounds == 1)
        self._rounds_left_of = {peer: rounds - 1 for peer, rounds in self._rounds_left_of.items() if rounds > 1}
        if finished:
            left = ((attachment, peers - finished) for attachment, peers in self._missed_by.items())
            self._missed_by = {attachment: peers for attachment, peers in left if peers}
        self._is_round_due = False
        self._plan_round(ROUND_MS)

    def _repeat_missed(self, *, is_large: bool) -> None:
        """Collect the announcements that returning peers have missed, and repeat them when the data path comes up."""
        context = self._context
        for attachment, peers in self._missed_by.items():
            if not peers.isdisjoint(self._rounds_left_of) and (
                not is_large or context.me in peers or self._may_be_mistaken(attachment)
            ):
                self._due.add(attachment)
                until_ms = max(self._new_until_ms.get(attachment, 0), context.at.mono_ms + PATH_MS)
                _store_newest(self._new_until_ms, attachment, until_ms)

    def _may_be_mistaken(self, attachment: AttachmentId) -> bool:
        """Return whether a returning host may have a stale entry for an address that is new, manual or taken over."""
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
                self._due.remove(attachment)
                record = self._interfaces.kernel_state(attachment)
                if record is not None:
                    self._announce(attachment, record)
        if self._due:
            self._context.timer(MORE, self._next_burst_ms - now_ms)

    def _arrived(self, attachment: AttachmentId) -> None:
        """Record a newly assigned address, and remember the unreachable peers that will miss its announcement."""
        now_ms = self._context.at.mono_ms
        self._start_backoff((attachment,), BACKOFF_LARGE_MS if self._pause_ms() > 0 else BACKOFF_MS)
        self._missed_by.pop(attachment, None)
        # Frames may not yet reach hosts that have only just returned.
        absent = frozenset(self._context.facts.peers()) - ((self._reached or frozenset()) - self._rounds_left_of.keys())
        absent -= {self._context.me}
        if absent:
            _store_newest(self._missed_by, attachment, absent)
        _store_newest(self._new_until_ms, attachment, now_ms + CACHED_MS)

    def _restart(self) -> None:
        """Make all hosts repeat their recent announcements, because the local containers were isolated.

        Rewriting one of this host's link facts triggers the announcements on the other hosts.
        """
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


def _store_newest[T](attachments: dict[AttachmentId, T], attachment: AttachmentId, value: T) -> None:
    """Store a value for an attachment as the newest, and forget the oldest if there are too many."""
    attachments.pop(attachment, None)
    attachments[attachment] = value
    if len(attachments) > ATTACHMENTS_MAX:
        del attachments[next(iter(attachments))]

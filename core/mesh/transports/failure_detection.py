"""Detects whether the path to another host works in both directions, by exchanging probes as in BFD.

Frames can reach a host over several transports: VXLAN in the kernel, or a userspace tunnel over UDP or TCP. Each
transport to each host has one `Liveness`, a state machine without I/O that decides when to send a probe and whether the
transport is up. The agent uses the result to fail over between transports.

A transport is up while we receive the other host's probes, and those probes confirm that the other host receives ours.
Probes are frequent while the transport carries traffic and rare otherwise, so an unused path costs almost nothing.

The interval between probes depends on the state of the transport:

- Carrying traffic, according to the kernel's counters: 250 ms.
- Selected but idle: 5 s.
- On standby, because a preferred transport is in use: 10 s.
- Down: 2 s.

Broadcast and multicast count as traffic from 10 packets per second.

Source: BFD (RFC 5880 §6.8, asynchronous mode with its remote state; §6.6, demand mode).
"""

from typing import NamedTuple

INTERVAL_MS = 250
"""Time between probes of a transport that is needed."""
SILENT_MS = 2_500
"""A neighbour that is silent for this long beyond the announced time counts as down."""
SLOW_SILENT_MS = 9_250
"""The same where slow detection is harmless: ten seconds in total for a neighbour that probes once a second."""
IDLE_INTERVAL_MS = 2_000
"""Time between probes of a transport that has been down for `IDLE_AFTER_MS`. Recovery is still noticed in time."""
IDLE_AFTER_MS = 30_000
LATE_AFTER_MS = 750
"""A reply is requested from a neighbour whose probe is this late."""
LATE_INTERVAL_MS = 125
"""The interval between those requests."""
ANSWER_MIN_MS = 100
"""The minimum interval between replies, which limits them to ten per second."""
EARLY_MS = 250
"""Infrequent probes may be sent this much earlier, to batch them with others."""
JOINED_MS = 4_000
"""Standby probes may be sent this much earlier, along with the main transport's, to wake the neighbour only once."""
GAP_MAX_MS = 1_500
"""Longest time between two probes that count as successive."""
COUNT_EVERY_MS = 200
"""After a silence, probes that follow one another faster count as one. Otherwise many replies within one lucky second
would look like a working path."""
HEARD_FIRST = 2
"""The number of probes that must arrive from a new neighbour before the inbound direction counts as up."""
HEARD_AGAIN = 6
"""The same after a silence. Frames use another transport then, and should not return to one that flaps."""
HEARD_AGAIN_LAST = 3
"""The same for the transport of last resort. Fewer probes suffice, because there is no alternative."""


class Pace(NamedTuple):
    """How closely a transport is watched."""

    interval_ms: int
    """Time between probes while the transport is up."""
    down_interval_ms: int
    """Time between probes while the transport is down. It is expected of the neighbour too, until that announces
    its own."""
    silent_ms: int
    """How long a neighbour may be silent beyond the announced time."""


WATCHED = Pace(INTERVAL_MS, INTERVAL_MS, SILENT_MS)
"""For a transport that carries frames."""
RESTING = Pace(5_000, INTERVAL_MS, SILENT_MS)
"""For a transport that would carry frames, while there are none."""
STANDBY = Pace(10_000, 1_000, SLOW_SILENT_MS)
"""For a transport that may have to replace another. It also refreshes NAT mappings, which last 30 s or more."""
PATIENT = Pace(1_000, 1_000, SLOW_SILENT_MS)
"""For a TCP stream, because TCP needs time to retransmit lost segments."""


class Liveness:
    """One transport to one neighbour.

    `Neighbour` calls `heard` for each probe received and `tick` as time passes, and sends a probe when `is_due` returns
    true.

    Each probe reports whether its sender receives the other end's probes, and announces when the next probe will come
    at the latest. A transport in use goes down when a probe is overdue by ten probe intervals. It comes up again only
    after several new probes. The state therefore does not flap even at 30 % packet loss.

    Each end chooses its own probe rate, called its pace:

    - An end that uses the transport sends four probes a second. An end that does not use it probes rarely.
    - If we use the transport and the neighbour probes less often, each of our probes requests a reply. Only those
      replies then count as a sign of life. One end can thus monitor a path closely while the other end does not use it.
    - If the neighbour's probe is late, we send eight probes a second, and each requests a reply.
    """

    def __init__(self, now_ms: int, heard_again: int = HEARD_AGAIN) -> None:
        self._heard_again = heard_again
        self.hears = False
        """Whether we receive the neighbour's probes; each of our probes reports this."""
        self.is_heard = False
        """Whether the neighbour reports that it receives our probes."""
        self.due_ms = now_ms
        """When to send the next probe."""
        self.proved_ms = now_ms
        """When the last valid probe arrived; where only replies count, the last reply."""
        self._heard_ms = now_ms
        self.answers = False
        """Whether the next probe is flagged as a reply."""
        self._counted_ms = now_ms
        self._up_ms = now_ms
        self._sent_ms = now_ms - ANSWER_MIN_MS
        self._count = 0
        self._needed = HEARD_FIRST
        self._pace = WATCHED
        self._their_pause_ms = 0
        self._interval_ms = INTERVAL_MS

    @property
    def is_up(self) -> bool:
        """Whether frames get through in both directions."""
        return self.hears and self.is_heard

    @property
    def is_idle(self) -> bool:
        """Whether the transport has been down for a long time."""
        return self._interval_ms == IDLE_INTERVAL_MS

    @property
    def is_resting(self) -> bool:
        """Whether the transport is up, no probe is late, and neither end needs it."""
        is_unneeded = self._interval_ms > INTERVAL_MS and self._their_pause_ms > INTERVAL_MS
        return self.is_up and is_unneeded and not self.answers

    @property
    def is_late(self) -> bool:
        """Whether the neighbour's probes were overdue at the last `tick`."""
        return self._interval_ms == LATE_INTERVAL_MS

    @property
    def asks(self) -> bool:
        """Whether the next probe should request a reply."""
        if not self.hears:
            return self._interval_ms == INTERVAL_MS and self._is_recovering
        return self._is_only_watcher or self._interval_ms == LATE_INTERVAL_MS

    @property
    def pause_ms(self) -> int:
        """The time until the following probe at the latest; each probe announces it."""
        return max(INTERVAL_MS, self._interval_ms)

    @property
    def wake_ms(self) -> int:
        """When to call `tick` again: for the next probe, or because the neighbour's probe is late."""
        if not self.hears:
            return self.due_ms
        return min(self.due_ms, self._heard_ms + self._allowed_ms + LATE_AFTER_MS + 1)

    def heard(self, now_ms: int, *, hears_us: bool, asks: bool, answers: bool = False, pause_ms: int = 0) -> None:
        """Record a received probe. `pause_ms` is the announced time until the next one; 0 if none was announced."""
        gap_ms = now_ms - self._heard_ms
        # A probe that is not a reply proves less: the neighbour may not have noticed yet that it no longer receives
        # ours.
        if answers or not self._is_only_watcher:
            self._heard_ms = self.proved_ms = now_ms
        self._their_pause_ms = pause_ms
        if self.is_heard and not hears_us:
            self.due_ms = now_ms
        self.is_heard = hears_us
        if not self.hears:
            self._count_one(now_ms, gap_ms)
        if asks:
            self.answers = True
            self.due_ms = min(self.due_ms, max(now_ms, self._sent_ms + ANSWER_MIN_MS))

    def record_traffic(self, now_ms: int) -> None:
        """Record traffic other than a probe from the neighbour. It keeps `hears` true, but never sets it."""
        if self.hears:
            self._heard_ms = now_ms

    def set_pace(self, pace: Pace, now_ms: int) -> None:
        """Set how closely to watch the transport."""
        if pace is self._pace:
            return
        is_closer, self._pace = pace.interval_ms < self._pace.interval_ms, pace
        if is_closer:
            # A gap that was normal at the slower pace must not count as silence at the faster one.
            self._heard_ms = now_ms if self.hears else self._heard_ms
            self.due_ms = now_ms

    def stand_in_for(self, other: Liveness, now_ms: int) -> None:
        """Start to watch this transport because the probes of another are late.

        Unless packets arrive on this one, both go down together. So traffic does not move to a transport that
        needs the neighbour's process while only its kernel is running.
        """
        if self._pace is not WATCHED:
            self.set_pace(WATCHED, now_ms)
            self._heard_ms = min(now_ms, other._heard_ms + other._allowed_ms)

    def excuse(self, stalled_ms: int, now_ms: int) -> None:
        """Do not count a period in which this process did not run as the neighbour's silence."""
        self._heard_ms = min(now_ms, self._heard_ms + stalled_ms)
        self._up_ms = min(now_ms, self._up_ms + stalled_ms)

    def tick(self, now_ms: int) -> None:
        """Update the state as time passes."""
        late_ms = now_ms - self._heard_ms - self._allowed_ms
        if self.hears and late_ms > self._pace.silent_ms:
            self.hears = self.is_heard = False
            self._count, self._needed = 0, self._heard_again
            self.due_ms = now_ms
        if self.is_up:
            self._up_ms = now_ms
        self._interval_ms = self._choose_interval(now_ms, late_ms)
        self.due_ms = min(self.due_ms, self._sent_ms + self._interval_ms)

    def is_due(self, now_ms: int, early_ms: int = EARLY_MS) -> bool:
        """Return whether to send a probe now; a rare one may come earlier."""
        return now_ms >= self.due_ms - (early_ms if self._interval_ms >= IDLE_INTERVAL_MS else 0)

    def sent(self, now_ms: int) -> None:
        """Record that a probe was sent."""
        self._sent_ms = now_ms
        self.due_ms = now_ms + self._interval_ms
        self.answers = False

    @property
    def _is_only_watcher(self) -> bool:
        """Whether we need the transport and the neighbour does not."""
        return self.hears and self._pace is WATCHED and self._their_pause_ms > INTERVAL_MS

    @property
    def _allowed_ms(self) -> int:
        """How much longer than `INTERVAL_MS` the neighbour's probes may take.

        An end that watches the transport requests replies, so it allows no extra time.
        """
        if self._pace is WATCHED:
            return 0
        return max(0, (self._their_pause_ms or self._pace.down_interval_ms) - INTERVAL_MS)

    @property
    def _is_recovering(self) -> bool:
        """Whether probes have come, but not enough yet."""
        return 0 < self._count < self._needed

    def _count_one(self, now_ms: int, gap_ms: int) -> None:
        if gap_ms > GAP_MAX_MS:
            self._count, self._counted_ms = 1, now_ms
            self.due_ms = now_ms
        elif self._needed == HEARD_FIRST or now_ms - self._counted_ms >= COUNT_EVERY_MS:
            self._count, self._counted_ms = self._count + 1, now_ms
        if self._count >= self._needed:
            self.hears = True
            self.due_ms = now_ms

    def _choose_interval(self, now_ms: int, late_ms: int) -> int:
        if self.hears and late_ms > LATE_AFTER_MS:
            return LATE_INTERVAL_MS
        if self.is_up:
            return self._pace.interval_ms
        if self._is_recovering and now_ms - self._heard_ms <= GAP_MAX_MS:
            return INTERVAL_MS
        return IDLE_INTERVAL_MS if now_ms - self._up_ms > IDLE_AFTER_MS else self._pace.down_interval_ms

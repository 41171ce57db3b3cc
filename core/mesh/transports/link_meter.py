"""Measures the round-trip time and the loss of one transport to one neighbour, without sending any packets of its own.

Each liveness probe carries a `Stamp`. It numbers the probe, echoes the number of the last probe received, and reports
how long ago that one arrived and how many have arrived in total. From two successive stamps, the receiver knows:

- the round-trip time: the time since it sent the echoed probe, minus the time that the neighbour held the echo;
- the inbound loss, from the gap in the numbers;
- the outbound loss, from the difference between the probes that it sent and those that the neighbour counted.

The clocks of the two ends need not agree. The figures are computed only on request.

Source: RTCP receiver reports (RFC 3550 §6.4.1).
"""

from collections import deque
from dataclasses import dataclass, replace
from typing import NamedTuple

from core.health.link_quality import LinkQuality

NUMBERS = 65_535
"""Probes are numbered from 1 to this value, and then from 1 again."""
COUNTS = 256
"""The modulus of `Stamp.received`."""
HELD_MAX_US = (1 << 24) - 1
"""The highest value of `Stamp.held_us`. It means "too long ago"."""
GAP_MAX = 64
"""A longer run of missing probes, about ten seconds, is an outage or a restart rather than loss."""
REORDERED_MAX = 8
"""A probe that is at most this far behind the newest one was overtaken, and has already been counted as lost."""
SILENCE_MAX_US = 60_000_000
"""After this long without a stamp, loss is reported only if it was lasting."""
SAMPLES_MAX, SAMPLES_US = 64, 30_000_000
"""The number and the age of the round-trip times whose median is reported."""
PERIODS, PERIOD_US = 10, 30_000_000
"""Loss is averaged over five minutes, in which a busy link has 1,200 probes in each direction."""
HISTORY_US = PERIODS * PERIOD_US
"""How long loss is remembered without a stamp. Over a very lossy link, reconnecting can take minutes."""
LASTING_LOSS = 0.02
"""The loss from which TCP is noticeably slow. One lost probe of an idle link stays below it."""
LASTING_PERIODS, RECENT_PERIODS = 3, 4
"""Loss is lasting if it has occurred in this many periods, and in one of this many latest periods."""


class Stamp(NamedTuple):
    """The measurement fields of a probe."""

    number: int
    """The number of this probe."""
    echo: int
    """The number of the last probe that the sender received; 0 for none."""
    held_us: int
    """The time since the sender received that probe."""
    received: int
    """How many probes the sender has received, modulo `COUNTS`."""


@dataclass(slots=True)
class _Period:
    """The probes of up to `PERIOD_US`, in each direction."""

    duration_us: int = 0
    inbound: int = 0
    inbound_lost: int = 0
    outbound: int = 0
    outbound_lost: int = 0

    @property
    def loss(self) -> float:
        """The probability that a round trip loses a packet."""
        return 1 - (1 - self.inbound_lost / max(1, self.inbound)) * (1 - self.outbound_lost / max(1, self.outbound))


class LossHistory:
    """The recent loss of one transport to one neighbour. The meters of successive tunnels share it."""

    def __init__(self) -> None:
        self._periods: deque[_Period] = deque(maxlen=PERIODS)
        self._counted_us = 0

    def count(self, last: Stamp, stamp: Stamp, duration_us: int, now_us: int) -> None:
        """Count the probes that were sent in both directions between two stamps."""
        if now_us - self._counted_us > HISTORY_US:
            self._periods.clear()
        self._counted_us = now_us
        if not self._periods or self._periods[-1].duration_us >= PERIOD_US:
            self._periods.append(_Period())
        period, inbound = self._periods[-1], (stamp.number - last.number) % NUMBERS
        period.duration_us += duration_us
        period.inbound += inbound
        period.inbound_lost += inbound - 1
        outbound, arrived = (stamp.echo - last.echo) % NUMBERS, (stamp.received - last.received) % COUNTS
        if last.echo and stamp.echo and arrived <= outbound <= GAP_MAX:
            period.outbound += outbound
            period.outbound_lost += outbound - arrived

    def quality(self, now_us: int) -> LinkQuality:
        """Return the current loss, without a round-trip time."""
        duration_us = sum(period.duration_us for period in self._periods)
        if not duration_us:
            return LinkQuality()
        # Periods are weighted by time and not by probes, because probes become more frequent when some are lost.
        loss = sum(period.loss * period.duration_us for period in self._periods) / duration_us
        is_lossy = [period.loss > 0 for period in self._periods]
        is_lasting = loss >= LASTING_LOSS and sum(is_lossy) >= LASTING_PERIODS and any(is_lossy[-RECENT_PERIODS:])
        if now_us - self._counted_us > (HISTORY_US if is_lasting else SILENCE_MAX_US):
            return LinkQuality()
        return LinkQuality(None, loss, is_lasting)


class LinkMeter:
    """One end of one transport of one tunnel. All times are microseconds on this end's monotonic clock."""

    def __init__(self, history: LossHistory | None = None) -> None:
        self._history = history or LossHistory()
        self._number = 0
        self._sent_us: deque[int] = deque(maxlen=GAP_MAX)
        """When the latest probes were sent, newest first."""
        self._last: Stamp | None = None
        self._heard_us = 0
        self._received = 0
        self._samples: deque[tuple[int, int]] = deque(maxlen=SAMPLES_MAX)
        """When each round-trip time was measured, and its value."""

    def stamp(self, now_us: int) -> Stamp:
        """Return the stamp for a probe that is sent now."""
        self._number = self._number % NUMBERS + 1
        self._sent_us.appendleft(now_us)
        if self._last is None:
            return Stamp(self._number, 0, 0, 0)
        return Stamp(self._number, self._last.number, min(now_us - self._heard_us, HELD_MAX_US), self._received)

    def heard(self, stamp: Stamp, now_us: int) -> None:
        """Record the stamp of a probe that has just arrived. Any values are accepted."""
        last, silence_us = self._last, now_us - self._heard_us
        if last is not None and (last.number - stamp.number) % NUMBERS <= REORDERED_MAX:
            return
        self._last, self._heard_us, self._received = stamp, now_us, (self._received + 1) % COUNTS
        if last is None or (stamp.number - last.number) % NUMBERS > GAP_MAX or silence_us > SILENCE_MAX_US:
            self._samples.clear()
        else:
            self._history.count(last, stamp, silence_us, now_us)
        age = (self._number - stamp.echo) % NUMBERS
        if stamp.echo and stamp.held_us < HELD_MAX_US and age < len(self._sent_us):
            # On a fast link, the drift between the two clocks can exceed the round-trip time.
            self._samples.append((now_us, max(0, now_us - self._sent_us[age] - stamp.held_us)))

    def quality(self, now_us: int) -> LinkQuality:
        """Return the current figures."""
        times_us = sorted(value for at_us, value in self._samples if now_us - at_us <= SAMPLES_US)
        round_trip_us = times_us[len(times_us) // 2] if times_us else None
        return replace(self._history.quality(now_us), round_trip_us=round_trip_us)

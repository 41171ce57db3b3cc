"""A model of TCP's simultaneous open between two simulated hosts behind NATs, on which hole punching relies.

Two attempts meet if each is aimed at the other's current public address and outside port, and they begin at about the
same time. The routers are of the strictest kind: a SYN that arrives before their own host has sent one spoils the
attempt, and so does a connection with the same ports that they have not seen close. Hosts on one LAN never meet,
because no router does hairpinning.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from core.effects import Punch
from sim.world.host import Host
from sim.world.tcp_connections import Connection, Network

SYN_TIMES_US = (3_000_000, 7_000_000)
"""When Linux retransmits the SYN with its normal TTL."""
ATTEMPT_US = 8_000_000
TOLERANCE_US = 2_500_000
"""For this long, the packets of an attempt expire before they reach the other site."""
REMEMBERED_US = 300_000_000
"""For this long after its last packet, Linux's NAT remembers a connection with unacknowledged data."""


@dataclass(slots=True)
class Attempt:
    """One end of a simultaneous open."""

    host: Host
    life: int
    effect: Punch
    begun_us: int
    is_open: bool = True

    @property
    def local_port(self) -> int:
        """The inside port."""
        return self.effect.local_port or self.effect.remote.port


class SimultaneousOpens:
    """The attempts of all hosts in a world."""

    def __init__(
        self,
        network: Network,
        *,
        schedule: Callable[[int, Callable[[], None]], None],
        clock: Callable[[], int],
        connect: Callable[[Attempt, Attempt], Connection | None],
    ) -> None:
        """`connect` is called with two attempts that have met, of which the first has the dialler's role. It returns
        their connection, or None if that has closed at once."""
        self._network = network
        self._schedule = schedule
        self._clock = clock
        self._connect = connect
        self._attempts: list[Attempt] = []
        self._connections: list[Connection] = []
        """The punched connections that the NATs may remember."""

    def begin(self, host: Host, effect: Punch) -> None:
        """Start an attempt. Its agent learns only of a success, or of another password."""
        now_us = self._clock()
        attempt = Attempt(host, host.life, effect, now_us)
        self._attempts = [other for other in self._attempts if now_us - other.begun_us < ATTEMPT_US]
        self._attempts.append(attempt)
        for delay_us in SYN_TIMES_US if effect.is_dialler else ():
            self._schedule(delay_us, partial(self._send_syn, attempt))

    def _send_syn(self, attempt: Attempt) -> None:
        theirs = next((other for other in self._attempts if self._do_meet(attempt, other)), None)
        self._connections = list(filter(self._is_remembered, self._connections))
        if theirs is None or any(other.punches == (attempt.effect, theirs.effect) for other in self._connections):
            return
        there, back = (attempt.host.index, theirs.host.index), (theirs.host.index, attempt.host.index)
        if self._network.datagrams_us(*there) and self._network.datagrams_us(*back):
            attempt.is_open = theirs.is_open = False
            if (connection := self._connect(attempt, theirs)) is not None:
                self._connections.append(connection)

    def _is_remembered(self, connection: Connection) -> bool:
        has_closed = connection.has_passed_fin or connection.is_broken
        return not has_closed and self._clock() - connection.used_us < REMEMBERED_US

    def _do_meet(self, one: Attempt, other: Attempt) -> bool:
        is_in_time = abs(one.begun_us - other.begun_us) <= TOLERANCE_US
        return is_in_time and not other.effect.is_dialler and self._has_hole(one, other) and self._has_hole(other, one)

    def _has_hole(self, attempt: Attempt, other: Attempt) -> bool:
        """Return whether the NAT in front of an attempt lets the SYN of another one reach its socket."""
        nat = self._network.nat(attempt.host.index, other.host.index)
        if nat is None or nat.restarted_us >= attempt.begun_us:
            return False
        has_mapping = nat.outside_port(attempt.local_port, other.host.index) == other.effect.remote.port
        has_socket = attempt.is_open and attempt.host.life == attempt.life
        is_aimed = attempt.effect.remote.host == self._network.addresses.public(other.host.index)
        return has_mapping and has_socket and is_aimed and self._clock() - attempt.begun_us < ATTEMPT_US

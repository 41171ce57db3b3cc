"""A model of TCP's simultaneous open between two simulated hosts behind NATs, on which hole punching relies.

Two attempts meet if each is aimed at the other's current public address and at the same port, both NATs keep source
ports, and they begin at about the same time. The routers are of the strictest kind: a SYN that arrives before their own
host has sent one spoils the attempt. Hosts on one LAN never meet, because no router does hairpinning.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from core.effects import Punch
from sim.world.host import Host
from sim.world.tcp_connections import Network

SYN_TIMES_US = (3_000_000, 7_000_000)
"""When Linux retransmits the SYN with its normal TTL."""
ATTEMPT_US = 8_000_000
TOLERANCE_US = 2_500_000
"""For this long, the packets of an attempt expire before they reach the other site."""


@dataclass(slots=True)
class Attempt:
    """One end of a simultaneous open."""

    host: Host
    life: int
    effect: Punch
    begun_us: int
    is_open: bool = True


class SimultaneousOpens:
    """The attempts of all hosts in a world."""

    def __init__(
        self,
        network: Network,
        *,
        schedule: Callable[[int, Callable[[], None]], None],
        clock: Callable[[], int],
        connect: Callable[[Attempt, Attempt], None],
    ) -> None:
        """`connect` is called with two attempts that have met, of which the first has the dialler's role."""
        self._network = network
        self._schedule = schedule
        self._clock = clock
        self._connect = connect
        self._attempts: list[Attempt] = []

    def begin(self, host: Host, effect: Punch) -> None:
        """Start an attempt. Its agent learns only of a success."""
        now_us = self._clock()
        attempt = Attempt(host, host.life, effect, now_us)
        self._attempts = [other for other in self._attempts if now_us - other.begun_us < ATTEMPT_US]
        self._attempts.append(attempt)
        for delay_us in SYN_TIMES_US if effect.is_dialler else ():
            self._schedule(delay_us, partial(self._send_syn, attempt))

    def _send_syn(self, attempt: Attempt) -> None:
        theirs = next((other for other in self._attempts if self._do_meet(attempt, other)), None)
        if theirs is None:
            return
        there, back = (attempt.host.index, theirs.host.index), (theirs.host.index, attempt.host.index)
        if self._network.datagrams_us(*there) and self._network.datagrams_us(*back):
            attempt.is_open = theirs.is_open = False
            self._connect(attempt, theirs)

    def _do_meet(self, one: Attempt, other: Attempt) -> bool:
        is_in_time = abs(one.begun_us - other.begun_us) <= TOLERANCE_US
        is_paired = one.effect.remote.port == other.effect.remote.port and not other.effect.is_dialler
        return is_in_time and is_paired and self._has_hole(one, other.host) and self._has_hole(other, one.host)

    def _has_hole(self, attempt: Attempt, other: Host) -> bool:
        """Return whether the NAT in front of an attempt lets another host's SYN reach its socket."""
        nat = self._network.nat(attempt.host.index, other.index)
        has_mapping = nat is not None and not nat.changes_ports and nat.restarted_us < attempt.begun_us
        has_socket = attempt.is_open and attempt.host.life == attempt.life
        is_aimed = attempt.effect.remote.host == self._network.addresses.public(other.index)
        return has_mapping and has_socket and is_aimed and self._clock() - attempt.begun_us < ATTEMPT_US

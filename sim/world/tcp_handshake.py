"""A model of the TCP handshake between simulated hosts, which decides whether a dial succeeds.

The dialler sends up to three SYNs within five seconds, and each packet may be lost, duplicated or delayed. A
powered-off machine or a host behind a NAT does not respond, and a machine without an agent refuses. The dialler's end
opens first. The other end opens when the ACK arrives, unless its agent has restarted since. Hosts without a common
password reject each other. Retrying with a second password takes no simulated time.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from core.events import DialFailed, Event, LinkUp
from core.health.problems import Problem
from core.mesh.connections.passwords import Keys, acceptor_key, attempts
from core.protocol.credentials import Credentials
from core.types import HostPort, LinkId
from sim.world.host import Host
from sim.world.names import address_of, nat_address_of
from sim.world.tcp_connections import Connection, End, Network

DIAL_TIMEOUT_US = 5_000_000
"""The agent's timeout for a dial."""
SYN_TIMES_US = (0, 1_000_000, 3_000_000)
"""When Linux sends and retransmits the SYN."""
NO_ROUTE_US = 100_000
FIRST_EPHEMERAL_PORT = 32_768


@dataclass(slots=True)
class Call:
    """A dial in progress."""

    host: Host
    life: int
    other: Host
    target: str
    """The target as the dialler specified it."""
    syn_count: int = 0
    """Number of SYNs that were sent."""
    is_finished: bool = False
    """Whether it has succeeded or failed."""


class TcpHandshakes:
    """The handshakes of all hosts in a world."""

    def __init__(
        self,
        network: Network,
        hosts: tuple[Host, ...],
        *,
        schedule: Callable[[int, Callable[[], None]], None],
        apply: Callable[[Host, Event], None],
    ) -> None:
        """`apply` delivers an event to an agent."""
        self._network = network
        self._by_address = {address_of(host.index): host for host in hosts}
        self._in_progress: dict[tuple[int, str], Call] = {}
        self._hosts = hosts
        self._schedule = schedule
        self._apply = apply

    def dial(self, host: Host, target: str) -> None:
        """Start a dial, cancelling any earlier one to the same target. The agent is notified of the result."""
        before = self._in_progress.pop((host.index, target), None)
        if before is not None:
            before.is_finished = True
        name, _, port = target.partition(":")
        other = self._by_address.get(name)
        other = other and self._hosts[self._network.lans.reached(host.index, other.index)]
        if other is None or other.config.port != (int(port) if port else host.config.port):
            attempt = self._in_progress[host.index, target] = Call(host, host.life, host, target)
            self._schedule(NO_ROUTE_US, lambda: self._fail(attempt, "no route to host", Problem.HOST_UNREACHABLE))
            return
        attempt = self._in_progress[host.index, target] = Call(host, host.life, other, target)
        self._send_syn(attempt)
        self._schedule(DIAL_TIMEOUT_US, lambda: self._fail(attempt, "connection timed out", Problem.CONNECT_TIMEOUT))

    def opened(self, connection: Connection, end: End) -> bool:
        """Notify an agent of an inbound connection. Return False if it has restarted or stopped since the SYN."""
        host = self._hosts[end.host]
        if host.replica is None or host.life != end.life:
            return False
        near = connection.ends[0]
        host.links[end.link] = (connection, end)
        self._apply(host, _link_up(host, end, connection, self._source_address(near, end), None))
        return True

    def _send_syn(self, attempt: Call) -> None:
        if attempt.is_finished or attempt.host.life != attempt.life:
            return
        for delay_us in self._network.datagrams_us(attempt.host.index, attempt.other.index):
            self._schedule(delay_us, lambda: self._receive_syn(attempt))
        attempt.syn_count += 1
        if attempt.syn_count < len(SYN_TIMES_US):
            self._schedule(
                SYN_TIMES_US[attempt.syn_count] - SYN_TIMES_US[attempt.syn_count - 1], lambda: self._send_syn(attempt)
            )

    def _receive_syn(self, attempt: Call) -> None:
        other = attempt.other
        if (
            attempt.is_finished
            or other.is_powered_off
            or other.clock.is_stopped
            or self._network.nat(other.index, attempt.host.index) is not None
        ):
            return
        life = other.life
        is_there = other.replica is not None
        for delay_us in self._network.datagrams_us(other.index, attempt.host.index):
            if is_there:
                self._schedule(delay_us, lambda: self._establish(attempt, life))
            else:
                self._schedule(delay_us, lambda: self._fail(attempt, "connection refused", Problem.CONNECTION_REFUSED))

    def _establish(self, attempt: Call, other_life: int) -> None:
        host, other = attempt.host, attempt.other
        if attempt.is_finished or host.life != attempt.life:
            return
        common = _common_keys(host.keys, other.keys)
        if not common:
            self._fail(attempt, "its password is another one", Problem.WRONG_PASSWORD)
            return
        self._end(attempt)
        near, far = _new_end(host, host.life), _new_end(other, other_life)
        connection = self._network.connect(near, far)
        host.links[near.link] = (connection, near)
        remote = HostPort(attempt.target.partition(":")[0], other.config.port)
        connection.key = common[0]
        if connection.key is not None and host.config.credentials.host_key and other.config.credentials.host_key:
            host.proved[near.link], other.proved[far.link] = other.config.credentials, host.config.credentials
        self._apply(host, _link_up(host, near, connection, remote, attempt.target))

    def _fail(self, attempt: Call, reason: str, code: Problem) -> None:
        if not attempt.is_finished and attempt.host.life == attempt.life:
            self._end(attempt)
            self._apply(attempt.host, DialFailed(attempt.target, reason, code))

    def _end(self, attempt: Call) -> None:
        attempt.is_finished = True
        key = (attempt.host.index, attempt.target)
        if self._in_progress.get(key) is attempt:
            del self._in_progress[key]

    def _source_address(self, near: End, far: End) -> HostPort:
        """Return the source address of a connection, as the acceptor sees it."""
        is_behind_nat = self._network.nat(near.host, far.host) is not None
        address = nat_address_of(near.host) if is_behind_nat else address_of(near.host)
        return HostPort(address, FIRST_EPHEMERAL_PORT + near.link % FIRST_EPHEMERAL_PORT)


def _common_keys(dialler: Keys, acceptor: Keys) -> Keys:
    """Return the keys with which a handshake succeeds, in the order in which they are tried."""
    return tuple(
        tried.key
        for tried in attempts(dialler, peer_has_two=len(acceptor) > 1)
        if tried.key == acceptor_key(acceptor, has_password=tried.key is not None, wants_new=tried.wants_new)
    )


def _link_up(host: Host, end: End, connection: Connection, remote: HostPort, target: str | None) -> LinkUp:
    is_encrypted, local, is_old = connection.key is not None, address_of(host.index), connection.key != host.keys[0]
    proved = host.proved.get(end.link, Credentials())
    return LinkUp(end.link, target is not None, remote, target, connection.session, is_encrypted, local, is_old, proved)


def _new_end(host: Host, life: int) -> End:
    host.last_link += 1
    return End(host.index, LinkId(host.last_link), life)

"""Authenticates new connections between agents, with a timeout and a rate limit on password guesses.

`transport.py` calls `authenticate` for each inbound and outbound connection, before any message is exchanged. This
module does the socket I/O for the handshake protocol in `handshake.py`. Each handshake lets the other end test one
password, so failed handshakes are rate-limited per remote IP address.
"""

import asyncio
import ipaddress
import select
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import replace

from adapters.agent.mesh.handshake import TOO_MANY, Handshake, HandshakeSucceeded, Refused, StreamRequested
from adapters.agent.mesh.identity import Identity
from adapters.shared.password import has_trailing_newline, keys_of
from core.health.problems import Problem, socket_problem
from core.mesh.connections.passwords import attempts

HANDSHAKE_TIMEOUT_S = 10.0
"""For two round trips. Weave Net has the same limit."""
OWN_TRAILING_NEWLINE = "this host's password ends with a newline, which is part of the password"
BURST = 5
"""The number of guesses that one address may make in a burst. Several hosts may share the address."""
INTERVAL_S = 10.0
"""One more attempt is allowed after this time. That makes 8,640 guesses a day, too few to find a good password."""
NETWORK_INTERVAL_S = 1.0
"""The interval for an IPv6 network. Its burst is also ten times as large, so it counts as ten IPv4 addresses."""
NETWORK_PREFIX = 64
"""Prefix length of the smallest network that a customer gets (RFC 6177)."""
ADDRESSES_MAX = 4096
"""The maximum number of addresses that the rate limiter tracks."""


class Authenticator:
    """Authenticates the peers of one agent.

    A guess is counted when we respond to the other end's SPAKE2 share, because the response lets that end test one
    password. We do not respond if the other end has already closed the connection, which is common for clients that
    have waited in the accept queue of a slow host. Such a client learns nothing and costs no computation, so no guess
    is counted.

    Guesses on inbound and on outbound connections are counted separately. Otherwise an attacker could make wrong
    guesses from the address of a peer, and so prevent this host from dialling that peer.
    """

    def __init__(self, key: bytes | None, identity: Identity | None = None) -> None:
        """`key` is what was derived from one password or two (`password.stretched`); None without a password."""
        self._keys = keys_of(key)
        self._identity = identity
        self.warning = OWN_TRAILING_NEWLINE if key and has_trailing_newline(key) else ""
        """A likely cause of refusals; empty if none is known."""
        self._incoming = AttemptLimiter()
        self._outgoing = AttemptLimiter()
        self._interrupted: dict[str, int] = {}
        """By target, the attempt at which the last dial failed for a reason other than the password."""

    async def call(self, target: str, connect: Callable[[int], Awaitable[Refused | None]]) -> Refused | None:
        """Dial a target with each password in turn; return the refusal if none is accepted.

        `connect` makes a connection, and passes its argument on to `authenticate` as `attempt`.
        """
        first, candidates = None, attempts(self._keys, peer_has_two=True)
        for number in range(self._interrupted.pop(target, 0), len(candidates)):
            refused = await connect(number)
            if refused is None:
                return None
            if not refused.is_password_mismatch:
                # Otherwise the first password would use up every guess that a limit allows, and the second get none.
                if number and all(self._keys) and len(self._interrupted) < ADDRESSES_MAX:
                    self._interrupted[target] = number
                # A password that was not tried may be the right one, so an earlier refusal proves nothing.
                return replace(refused, is_guess=refused.is_guess or first is not None)
            first = first or refused
            if number + 1 >= len(attempts(self._keys, peer_has_two=refused.peer_has_two)):
                break
        return first

    async def authenticate(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        address: str,
        *,
        is_dialler: bool,
        attempt: int = 0,
    ) -> HandshakeSucceeded | Refused | StreamRequested:
        """Run the handshake; return its outcome.

        The caller must flush and close the connection, whatever the outcome is.
        """
        handshake = Handshake(
            is_dialler=is_dialler, key=self._keys[0], old=self._keys[1:], attempt=attempt, identity=self._identity
        )
        limiter = self._outgoing if is_dialler else self._incoming
        is_reserved = False
        try:
            async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                # A dialler reserves first, so that it does not spend the acceptor's limit on a handshake it cannot end.
                if is_dialler and any(self._keys) and not (is_reserved := await limiter.reserve(address)):
                    return Refused(TOO_MANY, Problem.THROTTLED)
                writer.write(handshake.begin())
                while handshake.outcome is None:
                    data = await reader.readexactly(handshake.wants)
                    if handshake.wants_share and not is_reserved:
                        is_reserved = await limiter.reserve(address)
                    if handshake.wants_share and _has_closed(writer):
                        return handshake.ended("EOF")
                    is_throttled = handshake.wants_share and not is_reserved
                    writer.write(handshake.throttle() if is_throttled else handshake.receive(data))
                return handshake.outcome
        except TimeoutError:
            return handshake.ended(f"timed out after {HANDSHAKE_TIMEOUT_S:g} seconds", Problem.HANDSHAKE_TIMEOUT)
        except asyncio.IncompleteReadError:
            return handshake.ended("EOF")
        except OSError as error:
            code = socket_problem(error.errno, is_established=True)
            return handshake.ended(str(error.strerror or error).lower(), code)
        finally:
            if is_reserved:
                # A failed guess stays charged, also when this task is cancelled.
                limiter.settle(address, is_refunded=not handshake.is_guess)


def _has_closed(writer: asyncio.StreamWriter) -> bool:
    """Return whether the other end has closed the connection, even if its last bytes have not been read yet."""
    if writer.is_closing():
        return True
    poll = select.poll()
    poll.register(writer.get_extra_info("socket"), select.POLLRDHUP)
    return bool(poll.poll(0))


class AttemptLimiter:
    """Rate-limits wrong passwords per address, by tracking when the penalty for its failed attempts ends.

    Each attempt is charged in advance, and refunded if it succeeds or no password was tried. Concurrent attempts are
    therefore limited too: further ones wait for the outcome of those in progress. An address without credit is
    disconnected before any computation is done for it.

    The table of addresses is bounded. When it is full, the addresses whose penalty ends soonest are evicted, so an
    attacker needs thousands of addresses to gain anything. Any IPv6 user has that many, so the address's /64 is charged
    as well. Source: the generic cell rate algorithm (ITU-T I.371).
    """

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        """`now` returns seconds of a monotonic clock."""
        self._now = now
        self._penalty_ends: dict[str, float] = {}
        self._in_progress: Counter[str] = Counter()
        """Attempts that may still be refunded, by IPv4 address or IPv6 network."""
        self._settled = asyncio.Event()

    def __len__(self) -> int:
        """Return how many addresses are remembered."""
        return len(self._penalty_ends)

    async def reserve(self, address: str) -> bool:
        """Charge an address for an attempt that `settle` will end; return False if it has no credit left.

        Waits while the credit is taken by attempts in progress, because they may be refunded.
        """
        network, _ = _charges(address)[-1]
        while not self.charge(address):
            if not self._in_progress[network]:
                return False
            await self._settled.wait()
        self._in_progress[network] += 1
        return True

    def settle(self, address: str, *, is_refunded: bool) -> None:
        """End a reserved attempt, and wake the attempts that wait."""
        if is_refunded:
            self.refund(address)
        self._in_progress -= Counter((_charges(address)[-1][0],))
        self._settled.set()
        self._settled = asyncio.Event()

    def charge(self, address: str) -> bool:
        """Charge an address for one attempt; return False if it has no credit left."""
        now = self._now()
        due = {
            charged: max(now, self._penalty_ends.get(charged, now)) + charge_s
            for charged, charge_s in _charges(address)
        }
        if max(due.values()) - now > BURST * INTERVAL_S:
            return False
        self._penalty_ends |= due
        if len(self._penalty_ends) > ADDRESSES_MAX:
            self._evict(now)
        return True

    def refund(self, address: str) -> None:
        """Refund one attempt."""
        for charged, charge_s in _charges(address):
            due = self._penalty_ends.pop(charged, 0.0) - charge_s
            if due > self._now():
                self._penalty_ends[charged] = due

    def _evict(self, now: float) -> None:
        """Remove the eighth of the addresses whose penalty ends soonest, and all whose penalty has ended.

        O(addresses), but it is not needed again for a while.
        """
        ordered = sorted(self._penalty_ends.items(), key=lambda item: item[1])
        keep_from = ADDRESSES_MAX // 8
        self._penalty_ends = {
            address: due for index, (address, due) in enumerate(ordered) if due > now and index >= keep_from
        }


def _charges(address: str) -> tuple[tuple[str, float], ...]:
    """Return what is charged for an attempt from `address`: the address, and for IPv6 its network, with seconds."""
    if ":" not in address:
        return ((address, INTERVAL_S),)
    network = ipaddress.IPv6Network((address.partition("%")[0], NETWORK_PREFIX), strict=False)
    return (address, INTERVAL_S), (str(network), NETWORK_INTERVAL_S)

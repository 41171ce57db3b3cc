"""Who was told that it may use which address, and which requests still wait.

An address that two users were given is a `Violation`, unless the host that gave it could not know: it had not heard of
its own removal, because the operator called it dead while it lived; or the hosts were told to share different ranges.
Such double use is recorded, and every host has to show it in the end.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from core.effects import Answer, Ok
from core.types import RequestId, cidr_of
from sim.expected.dns_records import ExpectedNames
from sim.expected.pods import ExpectedPods
from sim.expected.services import ExpectedServices

REPLIES_MAX = 1_000
"""Answers remembered of each host."""


class Violation(AssertionError):
    """A promise was broken."""


@dataclass(slots=True)
class User:
    """A container, or just a name, as its host's users see it."""

    name: str
    is_attached: bool
    """On the network, not just given an address."""
    addresses: tuple[str, ...] = ()
    """What it was told it may use."""


@dataclass(frozen=True, slots=True)
class Pending:
    """A request without an answer yet."""

    user: str
    """For whom; empty for an operator."""
    kind: str
    """`take`, `claim`, `claim-address`, `attach`, `detach`, `expose`, `hide`, `give-back`, `add-name`, `remove-name`,
    `set-service`, `remove-service`, `label`, `remove`, `reset`, `shut-down` or `operate`."""
    asked_us: int
    address: str = ""
    """Which address is claimed; empty when any will do."""
    label: str = ""
    """Of the pod that is attached; empty if it is none."""


@dataclass(frozen=True, slots=True)
class Holder:
    """Who uses an address."""

    host: int
    user: str
    ring: str
    """Name of the ring it was given from."""


@dataclass(slots=True)
class ExpectedState:
    """Of all hosts."""

    users: tuple[dict[str, User], ...]
    """By name, of each host."""
    pending: tuple[dict[RequestId, Pending], ...]
    replies: tuple[deque[str], ...]
    """What was answered on each host, latest last: `take c1: 10.32.0.1/24`, `no remove: h2 is connected …`."""
    answers: int = 0
    """Requests answered well."""
    refusals: dict[str, int] = field(default_factory=dict)
    """Requests answered with no, by kind."""
    done: dict[str, int] = field(default_factory=dict)
    """Requests answered well, by kind."""
    shared: dict[str, tuple[Holder, ...]] = field(default_factory=dict)
    """Addresses that two were given because one of the givers could not know."""
    allowed_duplicates: dict[str, None] = field(default_factory=dict)
    """Addresses that may be given twice, because a giver could not know better, see `sim.checks.allowed_duplicates`."""
    names: ExpectedNames = field(default_factory=lambda: ExpectedNames(0))
    """Names that people have added and removed by hand."""
    services: ExpectedServices = field(default_factory=ExpectedServices)
    """Services that operators have made."""
    pods: ExpectedPods = field(default_factory=ExpectedPods)
    """Labels of pods."""
    _holders: dict[str, tuple[Holder, ...]] = field(default_factory=dict)

    @staticmethod
    def of(host_count: int) -> ExpectedState:
        """Return the state of so many hosts, of which nothing is expected yet."""
        hosts = range(host_count)
        replies = tuple(deque[str](maxlen=REPLIES_MAX) for _ in hosts)
        return ExpectedState(
            tuple({} for _ in hosts), tuple({} for _ in hosts), replies, names=ExpectedNames(host_count)
        )

    def is_busy(self, host: int, name: str) -> bool:
        """Say whether a user waits for an answer."""
        return any(pending.user == name for pending in self.pending[host].values())

    def ask(self, host: int, request: RequestId, pending: Pending) -> None:
        """Enter a request."""
        self.pending[host][request] = pending

    def answered(
        self, host: int, host_name: str, answer: Answer, *, ring: str, is_unaware: bool
    ) -> tuple[Pending, tuple[str, ...]]:
        """Enter an answer; return the request and the addresses newly given with it. Raises: Violation.

        `ring` names the ring that the host gives from; who is unaware gives what may be another's.
        """
        pending = self.pending[host].pop(answer.request, None)
        if pending is None:
            raise Violation(f"{host_name} responded to request {answer.request}, which is not pending")
        self.replies[host].append(_reply(pending, answer))
        if pending.kind in ("add-name", "remove-name"):
            self.names.answered(host, pending.user, is_done=isinstance(answer.reply, Ok))
        if pending.kind in ("set-service", "remove-service"):
            self.services.answered(pending.user, is_done=isinstance(answer.reply, Ok))
        if not isinstance(answer.reply, Ok):
            self.refusals[pending.kind] = self.refusals.get(pending.kind, 0) + 1
            if pending.address:
                # Whoever wanted that address, and no other, goes away.
                self.users[host].pop(pending.user, None)
            return pending, ()
        if pending.kind == "label":
            self.pods.answered(host, pending.user)
        if pending.label:
            self.pods.answered(host, f"{pending.user} {pending.label}")
        self.answers += 1
        self.done[pending.kind] = self.done.get(pending.kind, 0) + 1
        user = self.users[host].get(pending.user)
        if pending.kind not in ("take", "attach", "attach-given", "expose", "claim-address") or user is None:
            return pending, ()
        said = tuple(str(cidr_of(text)).split("/")[0] for text in answer.reply.text.split())
        if pending.kind == "attach-given":
            # Nobody manages these: others may have them, too.
            user.addresses = said
            return pending, ()
        addresses = (pending.address,) if pending.address else said
        if is_unaware:
            self.allowed_duplicates.update(dict.fromkeys(addresses))
        for address in addresses:
            self._give(address, Holder(host, user.name, ring))
        user.addresses = tuple(dict.fromkeys((*user.addresses, *addresses)))
        return pending, addresses

    def release_all(self, host: int, name: str) -> None:
        """From now on nobody relies on what a user had."""
        user = self.users[host].pop(name, None)
        self.names.release_all(host, name)
        self.pods.end(host, name)
        if user is None:
            return
        for address in user.addresses:
            self._release(address, host, name)

    def renumber(self, host: int, name: str, addresses: tuple[str, str], ring: str) -> None:
        """From now on a user has the second address in place of the first. Raises: Violation."""
        (old, new), user = addresses, self.users[host].get(name)
        if user is not None and old in user.addresses:
            self.names.renumber(host, name, old, new)
            self._release(old, host, name)
            self._give(new, Holder(host, name, ring))
            user.addresses = tuple(new if address == old else address for address in user.addresses)

    def ring_of(self, host: int, user: str, address: str) -> str:
        """Return from which ring a user was given an address; empty when it was not."""
        found = (one.ring for one in self._holders.get(address, ()) if (one.host, one.user) == (host, user))
        return next(found, "")

    def crashed(self, host: int) -> None:
        """Forget the requests of an agent that went down: nobody knows what came of them, so nobody relies on it."""
        self.names.crashed(host)
        for pending in tuple(self.pending[host].values()):
            if pending.kind in ("detach", "hide", "give-back"):
                self.release_all(host, pending.user)
        self.pending[host].clear()

    def _release(self, address: str, host: int, name: str) -> None:
        left = tuple(one for one in self._holders.get(address, ()) if (one.host, one.user) != (host, name))
        if left:
            self._holders[address] = left
        else:
            self._holders.pop(address, None)
        if len(left) < 2:
            self.shared.pop(address, None)

    def _give(self, address: str, holder: Holder) -> None:
        others = tuple(
            other for other in self._holders.get(address, ()) if (other.host, other.user) != (holder.host, holder.user)
        )
        if not others:
            self._holders[address] = (holder,)
            return
        held = (*others, holder)
        if address not in self.allowed_duplicates and len({one.ring: None for one in held}) < len(held):
            raise Violation(
                f"I2: {address} was allocated to {holder.user} on host {holder.host}, "
                f"but {others[0].user} on host {others[0].host} has it"
            )
        self._holders[address] = held
        self.shared[address] = held


def _reply(pending: Pending, answer: Answer) -> str:
    what = f"{pending.kind} {pending.user}" if pending.user else pending.kind
    if isinstance(answer.reply, Ok):
        return f"{what}: {answer.reply.text}"
    return f"no {what}: {answer.reply.why}"

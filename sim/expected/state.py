"""Tracks what a simulation's users may expect: who was allocated which address, and which requests are pending.

Allocating one address to two users is a `Violation`, unless the allocating host could not know of the other allocation.
That is the case if an operator has declared the host dead and the host has not learned of that yet, or if hosts were
launched with different IP ranges. Such duplicates are recorded, and every host must eventually report them.
"""

from collections import deque
from dataclasses import dataclass, field

from core.effects import Answer, Ok
from core.ordered_set import OrderedSet
from core.types import RequestId, cidr_of
from sim.expected.dns_records import ExpectedNames
from sim.expected.pods import ExpectedPods
from sim.expected.services import ExpectedServices
from sim.expected.writes import ExpectedWrites

REPLIES_MAX = 1_000
"""Number of responses that are kept per host."""


class Violation(AssertionError):
    """An invariant was violated."""


@dataclass(slots=True)
class User:
    """A container or a bare IPAM identifier, as seen by clients of the API."""

    name: str
    is_attached: bool
    """Whether it has an interface, and not only an address."""
    addresses: tuple[str, ...] = ()
    """The addresses that it was allocated."""
    endpoint: str = ""
    """If the Docker plugin holds the address for a container: the ID under which it attaches the interface."""
    container: str = ""
    """The ID of such a container. Unlike the holder and the endpoint, it is the same at each start."""
    names: tuple[str, ...] = ()
    """The DNS names of such a container; empty until it runs."""
    network: str = ""
    """The named network of such a container, on which it has no lease; empty for the network `weave`."""

    @property
    def is_running(self) -> bool:
        """Whether it is a container whose start has been acknowledged."""
        return bool(self.names or (self.is_attached and self.addresses))

    @property
    def interface_owner(self) -> str:
        """The name under which the agent and the kernel know its interface."""
        return self.endpoint or self.name


@dataclass(frozen=True, slots=True)
class Pending:
    """A request that has no response yet."""

    user: str
    """Empty for an operator's command."""
    kind: str
    """`take`, `claim`, `claim-address`, `attach`, `detach`, `expose`, `hide`, `give-back`, `add-name`, `remove-name`,
    `set-service`, `remove-service`, `label`, `create-endpoint`, `join-network`, `set-names`, `remove`, `reset`,
    `shut-down` or `operate`."""
    asked_us: int
    address: str = ""
    """The claimed address; empty if any address is acceptable."""
    label: str = ""
    """The label of the pod that is being attached; empty for other containers."""
    subnet: str = ""
    """The subnet to allocate in, or the manually assigned address, as a CIDR; empty for the default subnets."""
    removes: tuple[str, ...] = ()
    """The addresses that a `detach` or `hide` takes from the user."""


@dataclass(frozen=True, slots=True)
class Holder:
    """A user of an address."""

    host: int
    user: str
    ring: str
    """The id of the ring that the address was allocated from."""


@dataclass(slots=True)
class ExpectedState:
    """The expected state of all hosts."""

    users: tuple[dict[str, User], ...]
    """Per host, by name."""
    pending: tuple[dict[RequestId, Pending], ...]
    replies: tuple[deque[str], ...]
    """Each host's responses, oldest first, such as `take c1: 10.32.0.1/24` or `no remove: h2 is connected …`."""
    answers: int = 0
    """Number of successful requests."""
    refusals: dict[str, int] = field(default_factory=dict)
    """Number of refused requests, by kind."""
    done: dict[str, int] = field(default_factory=dict)
    """Number of successful requests, by kind."""
    shared: dict[str, tuple[Holder, ...]] = field(default_factory=dict)
    """Addresses that are in use twice, because one of the allocating hosts could not know."""
    allowed_duplicates: OrderedSet[str] = field(default_factory=OrderedSet)
    """Addresses that may be allocated twice. See `sim.checks.allowed_duplicates`."""
    names: ExpectedNames = field(default_factory=lambda: ExpectedNames(0))
    """DNS names that were added and removed manually."""
    services: ExpectedServices = field(default_factory=ExpectedServices)
    writes: ExpectedWrites = field(default_factory=ExpectedWrites)
    pods: ExpectedPods = field(default_factory=ExpectedPods)
    _holders: dict[str, tuple[Holder, ...]] = field(default_factory=dict)

    @staticmethod
    def of(host_count: int) -> ExpectedState:
        """Return the initial state for `host_count` hosts."""
        hosts = range(host_count)
        replies = tuple(deque[str](maxlen=REPLIES_MAX) for _ in hosts)
        return ExpectedState(
            tuple({} for _ in hosts), tuple({} for _ in hosts), replies, names=ExpectedNames(host_count)
        )

    def is_busy(self, host: int, name: str) -> bool:
        """Return whether a user has a pending request."""
        return any(pending.user == name for pending in self.pending[host].values())

    def record_request(self, host: int, request: RequestId, pending: Pending) -> None:
        """Record a request."""
        self.pending[host][request] = pending

    def answered(
        self, host: int, host_name: str, answer: Answer, *, ring: str, is_unaware: bool
    ) -> tuple[Pending, tuple[str, ...]]:
        """Record a response, and return its request and the newly allocated addresses. Raises: Violation.

        `ring` is the id of the host's ring. `is_unaware` means that the host may unknowingly allocate another's
        addresses.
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
                # A user whose claim is refused gives up.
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
        returned = tuple(str(cidr_of(text)).split("/")[0] for text in answer.reply.text.split())
        if pending.kind == "attach-given":
            # These addresses are outside IPAM, so other containers may have them too.
            user.addresses = returned
            return pending, ()
        addresses = (pending.address,) if pending.address else returned
        if is_unaware:
            self.allowed_duplicates.add_all(addresses)
        # A repeated request returns the addresses that its user has, also those from a ring that the host has left.
        addresses = tuple(address for address in addresses if self.ring_of(host, user.name, address) in ("", ring))
        for address in addresses:
            self._allocate(address, Holder(host, user.name, ring))
        user.addresses = tuple(dict.fromkeys((*user.addresses, *addresses)))
        return pending, addresses

    def release_all(self, host: int, name: str) -> None:
        """Remove a user, with its addresses, names and labels."""
        user = self.users[host].pop(name, None)
        self.names.release_all(host, name)
        self.pods.end(host, name)
        if user is None:
            return
        for address in user.addresses:
            self._release(address, host, name)

    def renumber(self, host: int, name: str, addresses: tuple[str, str], ring: str) -> None:
        """Replace a user's first given address with the second. Raises: Violation."""
        (old, new), user = addresses, self.users[host].get(name)
        if user is not None and old in user.addresses:
            self.names.renumber(host, name, old, new)
            self._release(old, host, name)
            self._allocate(new, Holder(host, name, ring))
            user.addresses = tuple(new if address == old else address for address in user.addresses)

    def ring_of(self, host: int, user: str, address: str) -> str:
        """Return the ring from which a user's address was allocated; empty if there is none."""
        rings = (holder.ring for holder in self._holders.get(address, ()) if (holder.host, holder.user) == (host, user))
        return next(rings, "")

    def crashed(self, host: int) -> None:
        """Drop the pending requests of a crashed agent. Their outcome is unknown, so nothing may rely on it."""
        self.names.crashed(host)
        for pending in tuple(self.pending[host].values()):
            if pending.kind in ("detach", "hide", "give-back"):
                self.release_all(host, pending.user)
        self.pending[host].clear()

    def _release(self, address: str, host: int, name: str) -> None:
        left = tuple(holder for holder in self._holders.get(address, ()) if (holder.host, holder.user) != (host, name))
        if left:
            self._holders[address] = left
        else:
            self._holders.pop(address, None)
        if len(left) < 2:
            self.shared.pop(address, None)

    def _allocate(self, address: str, holder: Holder) -> None:
        others = tuple(
            other for other in self._holders.get(address, ()) if (other.host, other.user) != (holder.host, holder.user)
        )
        if not others:
            self._holders[address] = (holder,)
            return
        held = (*others, holder)
        if address not in self.allowed_duplicates and len({holder.ring: None for holder in held}) < len(held):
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

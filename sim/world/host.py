"""One simulated machine: its agent, disk, kernel and clocks; and the interfaces of agents and of observers."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from core.config import Config, Recovered
from core.dns.answer_types import NameAnswers
from core.effects import Answer, Effect, Persist
from core.events import Event
from core.facts.index import FactIndex
from core.kernel.objects import Op, OpResult
from core.mesh.passwords import Keys
from core.protocol.messages import Message
from core.types import Instant, LinkId, RequestId, address_of
from crdt.store import Store
from sim.world.clocks import Clock
from sim.world.disk import Disk
from sim.world.kernel import FakeKernel
from sim.world.netlink import Netlink
from sim.world.network import Connection, End


class ReplicaLike(Protocol):
    """What the simulator needs of a Replica."""

    @property
    def store(self) -> Store:
        """Replicated state, of our own only what is durable."""

    @property
    def facts(self) -> FactIndex:
        """Parsed facts."""

    @property
    def marks(self) -> dict[str, int]:
        """Marked places passed."""

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        """Decide."""


class Watcher(Protocol):
    """Who looks on, and says when something is wrong by raising."""

    def sent(self, host: Host, message: Message) -> None:
        """A host handed a message to the network."""

    def answered(self, host: Host, answer: Answer) -> None:
        """A host answered a question."""

    def operated(self, host: Host, op: Op, result: OpResult) -> None:
        """A kernel operation was carried out."""

    def crashed(self, host: Host) -> None:
        """A host has lost its memory."""

    def started(self, host: Host, recovered: Recovered) -> None:
        """A host is about to live again, with what its disk held."""

    def persisted(self, host: Host, effect: Persist) -> None:
        """A commit has taken place; synced ones survive everything but the loss of the disk."""

    def applied(self, host: Host, event: Event, effects: Sequence[Effect]) -> None:
        """A host has decided on an event; these effects are carried out next, all unless it crashes among them."""

    def stepped(self, host: Host) -> None:
        """A host has applied an event, and its effects are carried out."""


MakeReplicaLike = Callable[[Config, Recovered, random.Random], ReplicaLike]
Codec = Callable[[Message], Message]


@dataclass(slots=True)
class CrashPlan:
    """A crash to come."""

    spared: int
    """Events with effects that pass before."""
    gap: int
    """Effects that are carried out of the event in which it crashes; with fewer, all of them."""
    power: bool
    """The machine goes down with the agent."""


@dataclass(slots=True)
class Host:
    """One machine."""

    index: int
    """Number in the world, from 0."""
    config: Config
    entropy: random.Random
    """Randomness of its disk, kernel and crashes."""
    disk: Disk
    clock: Clock
    netlink: Netlink
    """The way to its kernel."""
    release: str = ""
    """Which version of the software it runs, see `releases`."""
    make: MakeReplicaLike | None = None
    """Makes agents of that version; None for the one that the world is about."""
    codec: Codec | None = None
    """What that version makes of messages; None for what the world says."""
    kernel: FakeKernel = field(default_factory=FakeKernel)
    """Outlives the agent, not the machine."""
    replica: ReplicaLike | None = None
    """The agent; None while it is down."""
    life: int = 0
    """Raised at each start and crash; what a previous incarnation had planned does not happen."""
    crash_plan: CrashPlan | None = None
    """When it crashes in the middle of an event."""
    is_powered_off: bool = False
    """The machine is without power."""
    links: dict[LinkId, tuple[Connection, End]] = field(default_factory=dict)
    """Open connections of this life."""
    timers: dict[str, int] = field(default_factory=dict)
    """Armed timers, each with a number that tells it from its predecessors."""
    netns: dict[str, None] = field(default_factory=dict)
    """Network namespaces that exist."""
    served: dict[str, NameAnswers] = field(default_factory=dict)
    """What its name server answers, by name."""
    is_serving: bool = False
    """The name server has been told all names; before that, news are of no use to it."""
    sick: dict[str, None] = field(default_factory=dict)
    """Containers whose programs do not answer."""
    is_write_due: bool = False
    """Commits that need no sync wait for company before they are written."""
    is_copy: bool = False
    """It began as a copy of another host, and has its name; nobody should listen to what it says of itself."""
    is_paused: bool = False
    """The agent does nothing; what happens waits."""
    paused_until_us: int = 0
    """When it goes on."""
    backlog: deque[Callable[[], None]] = field(default_factory=deque)
    """What has happened meanwhile, in order."""
    given_keys: Keys = ()
    """The passwords that an operator has set; empty while it has that of the scenario."""
    last_link: int = 0
    last_request: int = 0
    last_timer: int = 0

    @property
    def name(self) -> str:
        """Return what traces call it."""
        return self.config.nickname

    @property
    def keys(self) -> Keys:
        """Return its passwords, which serve as their own keys."""
        return self.given_keys or (b"first" if self.config.has_password else None,)

    def next_request(self) -> RequestId:
        """Number a question."""
        self.last_request += 1
        return RequestId(self.last_request)


def is_managed(host: Host, text: str) -> bool:
    """Say whether an address is of the range that hosts share; nobody gives others, and who names them has them."""
    return host.config.universe is not None and address_of(text) in host.config.universe

"""Measures the gossip protocol in a simulation: messages and bytes sent, duplicates, and propagation delay.

Duplicates and delay are measured by following test writes from host to host. A write is the allocation of an address to
a container with a unique name, which makes the resulting replicated record easy to recognise.
"""

from array import array
from collections.abc import Sequence

from core.config import Recovered
from core.effects import Answer, Effect, Persist
from core.events import Event, Received
from core.facts.keys import read_address_key
from core.facts.types import NAMES, AddressRecord
from core.kernel.objects import Op, OpResult
from core.protocol.messages import Deltas, Message
from core.protocol.wire import encode
from crdt.fact import Fact
from sim.world.host import Host
from sim.world.world import World

LENGTH_SIZE = 4
"""Bytes of the length prefix of each message on a connection."""
_KIND = NAMES[AddressRecord]


class GossipMetrics:
    """A `Watcher` that counts messages, and follows writes to every host."""

    def __init__(self, world: World, *, counts_bytes: bool) -> None:
        """With `counts_bytes`, every message is encoded to measure its size, which is slow."""
        self._world = world
        self._counts_bytes = counts_bytes
        self._begun_us: dict[str, int] = {}
        self._delivered: dict[str, bytearray] = {}
        self.messages: dict[str, int] = {}
        """Number of messages sent, by type."""
        self.sizes: dict[str, int] = {}
        """Bytes sent, including length prefixes, by type; empty without `counts_bytes`."""
        self.copies = 0
        """How often the fact of any write was sent."""
        self.delays_us = array("L")
        """The delay of each write to each other host."""

    @property
    def size(self) -> int:
        """Total bytes sent."""
        return sum(self.sizes.values())

    @property
    def missing(self) -> int:
        """Number of outstanding deliveries, each of one write to one host."""
        return sum(hosts.count(0) for hosts in self._delivered.values())

    def begin_write(self, name: str, host: Host) -> None:
        """Start to follow the address that `host` is about to allocate to the container `name`."""
        self._begun_us[name] = self._world.now_us
        self._delivered[name] = bytearray(len(self._world.hosts))
        self._delivered[name][host.index] = 1

    def delay_ms(self, percent: float) -> float:
        """Return a percentile of the delivery delays."""
        delays = sorted(self.delays_us)
        return delays[min(len(delays) - 1, int(len(delays) * percent / 100))] / 1_000 if delays else 0.0

    def reset(self) -> None:
        """Reset all counters, and stop following earlier writes."""
        for counts in (self._begun_us, self._delivered, self.messages, self.sizes):
            counts.clear()
        self.copies = 0
        self.delays_us = array("L")

    # The `Watcher` interface.

    def sent(self, host: Host, message: Message) -> None:
        """Count a message, and the writes in it."""
        name = type(message).__name__
        self.messages[name] = self.messages.get(name, 0) + 1
        if self._counts_bytes:
            self.sizes[name] = self.sizes.get(name, 0) + len(encode(message)) + LENGTH_SIZE
        if self._begun_us and isinstance(message, Deltas):
            self.copies += sum(_container(fact) in self._begun_us for delta in message.deltas for fact in delta.facts)

    def applied(self, host: Host, event: Event, effects: Sequence[Effect]) -> None:
        """Record the writes that a host has just received."""
        if not self._begun_us or not isinstance(event, Received) or not isinstance(event.message, Deltas):
            return
        assert host.replica is not None, "it has just handled an event"
        for delta in event.message.deltas:
            for fact in delta.facts:
                hosts = self._delivered.get(_container(fact))
                if hosts is not None and not hosts[host.index] and host.replica.store.seq(delta.origin) >= fact.seq:
                    hosts[host.index] = 1
                    self.delays_us.append(self._world.now_us - self._begun_us[_container(fact)])

    def answered(self, host: Host, answer: Answer) -> None:
        """Nothing to count."""

    def operated(self, host: Host, op: Op, result: OpResult) -> None:
        """Nothing to count."""

    def crashed(self, host: Host) -> None:
        """Nothing to count."""

    def started(self, host: Host, recovered: Recovered) -> None:
        """Nothing to count."""

    def persisted(self, host: Host, effect: Persist) -> None:
        """Nothing to count."""

    def stepped(self, host: Host) -> None:
        """Nothing to count."""


def _container(fact: Fact) -> str:
    """Return the container of an address lease; empty for other facts."""
    return read_address_key(fact.key)[0] if fact.kind == _KIND else ""

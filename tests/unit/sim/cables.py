"""A test harness for the simulated network: passive hosts that record what arrives, with a virtual clock."""

import heapq
from collections.abc import Callable

from core.protocol.messages import Digest, Message
from core.types import LinkId
from sim.world.latency_and_loss import Path
from sim.world.tcp_connections import Connection, End, Network

LATENCY_US = 1_000


class NetworkHarness:
    """Records what each host receives, and when."""

    def __init__(self, path: Path | None = None) -> None:
        self.now_us = 0
        self.powered_off: dict[int, None] = {}
        self.rejecting: dict[int, None] = {}
        """The hosts that reject inbound connections."""
        self.events: list[tuple[int, int, object]] = []
        """The time, the host, and the event: a message, `open`, `garbage`, or the reason why a connection closed."""
        self.network = Network("1", schedule=self.schedule, clock=lambda: self.now_us, machines=self)
        self.network.draw_path = lambda _: path or Path(LATENCY_US, 0)
        self._heap: list[tuple[int, int, Callable[[], None]]] = []
        self._links = 0

    def schedule(self, delay_us: int, action: Callable[[], None]) -> None:
        self._links += 1
        heapq.heappush(self._heap, (self.now_us + delay_us, self._links, action))

    def run(self, until_us: int) -> None:
        while self._heap and self._heap[0][0] <= until_us:
            self.now_us, _, action = heapq.heappop(self._heap)
            action()
        self.now_us = until_us

    def connect(self, source: int = 0, target: int = 1) -> tuple[Connection, End, End]:
        """Open a connection, and clear the recorded events."""
        self._links += 2
        near, far = End(source, LinkId(self._links - 1)), End(target, LinkId(self._links))
        connection = self.network.connect(near, far)
        self.run(self.now_us + LATENCY_US)
        self.events.clear()
        return connection, near, far

    def send_digests(self, connection: Connection, sender: End, *numbers: int) -> None:
        for number in numbers:
            self.network.send(connection, sender, Digest(number))

    def numbers(self, host: int) -> list[int]:
        """Return the numbers that a host has received."""
        return [event.root for _, index, event in self.events if index == host and isinstance(event, Digest)]

    def close_reasons(self, host: int) -> list[str]:
        """Return the reasons why a host's connections closed."""
        return [event for _, index, event in self.events if index == host and isinstance(event, str)]

    # Callbacks from the network.

    def opened(self, connection: Connection, end: End) -> bool:
        self.events.append((self.now_us, end.host, "open"))
        return end.host not in self.rejecting

    def received(self, end: End, message: Message) -> None:
        self.events.append((self.now_us, end.host, message))

    def garbled(self, end: End) -> None:
        self.events.append((self.now_us, end.host, "garbage"))

    def went_down(self, end: End, reason: str) -> None:
        self.events.append((self.now_us, end.host, reason))

    def is_powered_off(self, host: int) -> bool:
        return host in self.powered_off

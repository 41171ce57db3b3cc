"""A test harness for the agent's state machine (`Replica`): a test feeds it events and checks the resulting effects."""

import random
from collections import deque
from collections.abc import Collection

from core.config import Config, Recovered, SeedMode
from core.context import FixedNetwork
from core.dns.zone import Zone
from core.effects import Effect, Persist, ProbeAddresses, Send
from core.events import AddressesProbed, Event, LinkDown, LinkUp, Persisted, Received, Started, TimerFired
from core.ipam.address_range import universe_of
from core.protocol.messages import PROTOCOL_MAX, PROTOCOL_MIN, Hello, Message
from core.replica import Replica
from core.types import HostPort, Instant, LinkId, PeerName
from crdt.fact import Delta, Origin

ME = PeerName("02:00:00:00:00:05")
LOW, HIGH = PeerName("02:00:00:00:00:01"), PeerName("02:00:00:00:00:09")

LAN = ("192.0.2.0/24",)
"""As `lan_prefixes`, this lets hosts without a password connect at the addresses that many tests use."""


def config(**changes: object) -> Config:
    values: dict[str, object] = {
        "peer": ME,
        "nickname": "me",
        "universe": universe_of("10.32.0.0/24"),
        "seed": SeedMode("seed", (ME,)),
        "datapath": False,
        **changes,
    }
    return Config(**values)  # type: ignore[arg-type]  # checked by the tests that pass them


def hello(peer: PeerName, *, uid: int = 7, dial: int = 0, **changes: object) -> Hello:
    values: dict[str, object] = {
        "protocol_min": PROTOCOL_MIN,
        "protocol_max": PROTOCOL_MAX,
        "peer": peer,
        "nickname": f"n{peer[-1]}",
        "uid": uid,
        "incarnation": 1,
        "port": 6783,
        "dial": dial,
        **changes,
    }
    return Hello(**values)  # type: ignore[arg-type]  # as above


class Playbook:
    """Applies events to a replica, keeps a simulated clock, and confirms disk commits."""

    def __init__(
        self, host_config: Config | None = None, streams: tuple[Delta, ...] = (), incarnation: int = 1
    ) -> None:
        host_config = host_config or config()
        self.now_ms = 1_000
        self.wall_ms = 0
        self.replica = Replica(host_config, Recovered(Origin(host_config.peer, incarnation), streams), random.Random(1))
        self.is_disk_healthy = True

    def start(self) -> list[Effect]:
        return self.happens(Started())

    def happens(self, event: Event) -> list[Effect]:
        """Apply an event, confirm its disk commits, and complete its address probes with no replies."""
        all_effects: list[Effect] = []
        queue = deque([event])
        while queue:
            effects = self.replica.apply(queue.popleft(), Instant(self.now_ms, self.wall_ms))
            all_effects += effects
            for effect in effects:
                if isinstance(effect, Persist) and self.is_disk_healthy:
                    queue.append(Persisted(effect.ticket))
                elif isinstance(effect, ProbeAddresses):
                    queue.append(AddressesProbed(effect.probe, ()))
        return all_effects

    def advance(self, ms: int) -> None:
        self.now_ms += ms

    def fire_timer(self, name: str) -> list[Effect]:
        return self.happens(TimerFired(name))

    def link(self, number: int, *, target: str | None = None, host: str = "10.0.0.9") -> list[Effect]:
        return self.happens(LinkUp(LinkId(number), target is not None, HostPort(host, 6783), target))

    def link_down(self, number: int) -> list[Effect]:
        return self.happens(LinkDown(LinkId(number), "connection reset by peer"))

    def hears(self, number: int, message: Message) -> list[Effect]:
        return self.happens(Received(LinkId(number), message))

    def session(self, number: int, peer: PeerName, *, host: str = "10.0.0.9", **changes: object) -> list[Effect]:
        """Open a connection and receive the peer's `Hello`."""
        self.link(number, host=host)
        return self.hears(number, hello(peer, **changes))  # type: ignore[arg-type]  # as above


def update_zone(zone: Zone, reached: Collection[PeerName], connected: frozenset[PeerName] = frozenset()) -> None:
    """Update a zone from changed facts, given the peers with a data path and those with a control path."""
    zone._context.network = FixedNetwork(next_hops=dict.fromkeys(reached, ME), reached=connected)
    zone.facts_changed()


def of[E](effects: list[Effect], kind: type[E]) -> list[E]:
    return [effect for effect in effects if isinstance(effect, kind)]


def sent[E](effects: list[Effect], kind: type[E]) -> list[E]:
    return [send.message for send in of(effects, Send) if isinstance(send.message, kind)]

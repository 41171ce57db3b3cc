"""A model cluster for IPAM property tests: hosts that run only the allocator, with an unreliable network and disks.

Each host's replicated log is delivered separately and out of order, messages are lost or duplicated, and a crash loses
uncommitted state. Nothing here is random: the test chooses every step.
"""

import itertools
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from core.config import Config, SeedMode
from core.context import Context
from core.effects import Answer, Effect, Ok, ProbeAddresses, Refusal, SetTimer
from core.events import AddressesProbed, Allocate, Claim, Free, RequestCancelled, Started
from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.types import PeerRecord, put
from core.ipam.address_range import universe_of
from core.ipam.allocation.address_requests import AddressRequests
from core.ipam.allocation.allocator import Allocator
from core.ipam.removal.takeover_votes import TakeoverVotes
from core.protocol.messages import SpaceAsk, SpaceRefused
from core.types import Address, Cidr, Instant, LinkId, PeerName, RequestId
from crdt.fact import Change, Delta, Origin
from crdt.store import Store

UNIVERSE = "10.32.0.0/26"


@dataclass
class Batch:
    """The output of one event that has not been committed to disk yet."""

    changes: tuple[Change, ...]
    learnt: tuple[Delta, ...]
    dropped: tuple[Origin, ...]
    effects: tuple[Effect, ...]


@dataclass
class Packet:
    """A message in flight."""

    source: PeerName
    destination: PeerName
    body: Delta | SpaceAsk | SpaceRefused


@dataclass
class Host:
    """One host: its in-memory state, its disk, and the responses that its clients have received."""

    cluster: Cluster
    config: Config
    disk: Store = field(default_factory=Store)
    incarnation: int = 1
    is_up: bool = True
    in_sync: bool = True
    batches: list[Batch] = field(default_factory=list)
    timers: dict[str, int] = field(default_factory=dict)
    answers: dict[int, Ok | Refusal] = field(default_factory=dict)
    probes: dict[int, tuple[Address, ...]] = field(default_factory=dict)
    foreign_devices: dict[Address, str] = field(default_factory=dict)
    is_network_slow: bool = False
    connections: dict[PeerName, LinkId] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.boot()

    @property
    def name(self) -> PeerName:
        return self.config.peer

    @property
    def origin(self) -> Origin:
        return Origin(self.name, self.incarnation)

    def boot(self) -> None:
        """Start the agent from the state on disk."""
        self.batches, self.timers, self.probes, self.is_up = [], {}, {}, True
        store, facts = self.disk.copy(), FactIndex(self.origin)
        for origin in store.origins():
            stream = store.stream(origin)
            assert stream is not None
            facts.absorb(origin, tuple(stream.live()))
        self.context = Context(self.config, store, facts, random.Random(self.name))
        self.context.network = self
        self.allocator = Allocator(self.context, self)
        self.requests = AddressRequests(self.context, self.allocator)
        self.fences = TakeoverVotes(self.context)
        self.do(self._introduce)
        self.do(lambda: self.allocator.started(Started()))

    def _introduce(self) -> None:
        if self.context.facts.get(self.name, peer_key(), PeerRecord) is None:
            self.context.write(put(peer_key(), PeerRecord(self.config.nickname, "0", 6783, 0)))

    def do(self, step: Callable[[], object]) -> None:
        """Process one event."""
        context = self.context
        context.at = Instant(self.cluster.now_ms, self.cluster.wall_ms)
        step()
        self.fences.facts_changed()
        for effect in context.effects:
            if isinstance(effect, SetTimer):
                self.timers.pop(effect.name, None)
                if effect.due_ms is not None:
                    self.timers[effect.name] = effect.due_ms
            elif isinstance(effect, Answer):
                self.answers[effect.request] = effect.reply
        parts = (context.changes, context.learnt, context.dropped, context.after_commit)
        self.batches.append(Batch(*(tuple(part) for part in parts)))  # type: ignore[arg-type]
        probes = [effect for effect in context.effects if isinstance(effect, ProbeAddresses)]
        for part in (context.effects, *parts):
            part.clear()  # type: ignore[attr-defined]
        for probe in probes:
            self.probes[probe.probe] = probe.addresses
            if not self.is_network_slow:
                self.complete_probe(probe.probe)

    def complete_probe(self, number: int) -> None:
        """Complete an address probe with the replies of foreign devices, if there are any."""
        addresses = self.probes.pop(number)
        answers = tuple(
            (address, self.foreign_devices[address]) for address in addresses if address in self.foreign_devices
        )
        self.do(lambda: self.allocator.probed(AddressesProbed(number, answers)))

    def commit(self, count: int | None = None) -> None:
        """Commit the oldest batches to disk."""
        done, self.batches = self.batches[:count], self.batches[len(self.batches[:count]) :]
        for batch in done:
            for delta in batch.learnt:
                self.disk.join(delta)
            if batch.changes:
                self.disk.join(self.context.store.write(self.origin, batch.changes))
            for origin in batch.dropped:
                self.disk.drop(origin)
            for effect in batch.effects:
                assert isinstance(effect, Answer)
                self.answers[effect.request] = effect.reply

    def crash(self) -> None:
        """Discard uncommitted state and restart."""
        self.boot()

    def wipe(self) -> None:
        """Restart with an empty disk; the new incarnation waits until it is in sync."""
        self.disk, self.incarnation, self.in_sync = Store(), self.incarnation + 1, False
        self.boot()

    # The interfaces of the mesh and the replica that the allocator uses.

    @property
    def reached(self) -> frozenset[PeerName]:
        return frozenset(host.name for host in self.cluster if self.reachable(host.name))

    @property
    def next_hops(self) -> dict[PeerName, PeerName]:
        return {peer: peer for peer in sorted(self.reached)}

    def reachable(self, peer: PeerName) -> bool:
        return self.cluster.can_reach(self.name, peer)

    def is_joining(self) -> bool:
        return False

    def connection_to(self, peer: PeerName) -> LinkId | None:
        return self.connections.get(peer)

    def vacate(self, then: Callable[[], None]) -> None:
        then()

    def await_receipt(self, then: Callable[[str], None]) -> None:
        """These hosts have no sessions, over which a receipt could arrive; `tests/sim/test_reset.py` tests those."""
        then("")

    def stay(self) -> None:
        """These hosts have no containers to serve."""

    def send_to(self, peer: PeerName, body: SpaceAsk | SpaceRefused) -> bool:
        if not self.cluster.can_reach(self.name, peer):
            return False
        self.cluster.packets.append(Packet(self.name, peer, body))
        return True

    def receive(self, packet: Packet) -> None:
        def step() -> None:
            if not isinstance(packet.body, Delta):
                self.allocator.received(packet.source, packet.body)
            elif packet.body.origin != self.origin:
                self.context.learn(packet.body)
                self.allocator.facts_changed()

        self.do(step)

    @property
    def pending_releases(self) -> dict[str, int]:
        """Return the times at which the addresses of exited containers will be released."""
        return {name: at for name, at in self.timers.items() if name.startswith("ipam/gone/")}

    def fire(self, name: str) -> None:
        self.timers.pop(name)
        self.do(lambda: self.allocator.timer(name))

    # Operator commands.

    def allocate(self, ident: str, subnet: str = "") -> int:
        request = self.cluster.new_request()
        self.do(lambda: self.requests.allocate(request, Allocate(ident, subnet)))
        return request

    def claim(self, ident: str, cidr: str) -> int:
        request = self.cluster.new_request()
        self.do(lambda: self.requests.claim(request, Claim(ident, cidr)))
        return request

    def free(self, ident: str, address: str = "") -> int:
        request = self.cluster.new_request()
        self.do(lambda: self.requests.free(request, Free(ident, address)))
        return request

    def cancel(self, request: int) -> None:
        event = RequestCancelled(RequestId(request))
        self.do(lambda: (self.requests.cancelled(event), self.allocator.cancelled(event)))

    def reply(self, request: int) -> str | None:
        """Return the response: its text, `! reason` for an error, or None while the request is pending."""
        reply = self.answers.get(request)
        if reply is None:
            return None
        return reply.text if isinstance(reply, Ok) else f"! {reply.why}"

    def leases_by_address(self) -> dict[Address, str]:
        leases = self.allocator.leases
        return {cidr.address: ident for _, ident in leases.items() for cidr in leases.of(ident)}

    def owned_blocks(self) -> list[tuple[int, int]]:
        """Return the ranges from which this host can currently allocate."""
        parts = self.allocator._ready()
        return [] if parts is None or not self.is_up else [(run.lo, run.hi) for run in parts.space.ranges()]


class Cluster:
    """Hosts and the network between them."""

    def __init__(
        self, count: int, universe: str = UNIVERSE, mode: SeedMode | None = None, *, are_nodes: bool = False
    ) -> None:
        self.now_ms = 0
        self.wall_ms = 0
        self.packets: list[Packet] = []
        self.cut: dict[tuple[PeerName, PeerName], bool] = {}
        self._requests = 0
        names = tuple(PeerName(f"{index:02x}:00:00:00:00:00") for index in range(1, count + 1))
        seed_mode = mode or SeedMode("seed", names)
        self.universe = universe_of(universe)
        self.hosts = [
            Host(self, Config(name, f"h{index}", universe=self.universe, seed=seed_mode, is_node=are_nodes))
            for index, name in enumerate(names, 1)
        ]

    def __iter__(self) -> Iterator[Host]:
        return iter(self.hosts)

    def host(self, name: PeerName) -> Host:
        return next(host for host in self.hosts if host.name == name)

    def new_request(self) -> RequestId:
        self._requests += 1
        return RequestId(self._requests)

    def can_reach(self, source: PeerName, destination: PeerName) -> bool:
        running = [host for host in getattr(self, "hosts", []) if host.name in (source, destination) and host.is_up]
        return len(running) == 2 and not self.cut.get((min(source, destination), max(source, destination)))

    def partition(self, *group: Host) -> None:
        """Partition these hosts from all others."""
        inside = [host.name for host in group]
        for first in self.hosts:
            for second in self.hosts:
                if first.name < second.name and (first.name in inside) != (second.name in inside):
                    self.cut[first.name, second.name] = True

    def heal(self) -> None:
        self.cut.clear()

    def share(self, source: Host, destination: Host, origin: Origin) -> None:
        """Queue the part of one fact stream that the destination does not have yet."""
        if not self.can_reach(source.name, destination.name) or source.context.store.stream(origin) is None:
            return
        head = destination.context.store.head(origin)
        delta = source.context.store.delta_for(origin, 0 if head is None else head.seq)
        self.packets.append(Packet(source.name, destination.name, delta))

    def deliver(self, index: int, *, keep: bool = False) -> None:
        """Deliver one packet; with `keep`, a duplicate stays in flight."""
        packet = self.packets[index]
        if not keep:
            del self.packets[index]
        if self.can_reach(packet.source, packet.destination):
            self.host(packet.destination).receive(packet)

    def exchange(self) -> bool:
        """Commit everything and run one full round of gossip; return whether anything was sent or changed."""
        for host in self.hosts:
            host.commit()
        before = [host.context.store.copy() for host in self.hosts]
        for source in self.hosts:
            for destination in self.hosts:
                if source is destination or not (source.is_up and destination.is_up):
                    continue
                for origin in source.context.store.origins():
                    head, known_head = source.context.store.head(origin), destination.context.store.head(origin)
                    if (
                        head is not None
                        and (known_head is None or head.seq > known_head.seq)
                        and origin != destination.origin
                    ):
                        self.share(source, destination, origin)
        had_packets = bool(self.packets)
        while self.packets:
            self.deliver(0)
        for host in self.hosts:
            host.commit()
        return had_packets or before != [host.context.store for host in self.hosts]

    def settle(self, span_ms: int = 120_000) -> None:
        """Run gossip to convergence and fire due timers, for `span_ms` of simulated time."""
        end = self.now_ms + span_ms
        while True:
            for _ in range(1000):
                if not self.exchange():
                    break
            else:
                raise AssertionError("gossip does not converge")
            due = [(at, host.name, name) for host in self.hosts if host.is_up for name, at in host.timers.items()]
            if not due or min(due)[0] > end:
                self.now_ms = end
                return
            at, peer, name = min(due)
            self.now_ms = max(self.now_ms, at)
            self.host(peer).fire(name)

    def check_safety(self) -> None:
        """Assert that no two hosts own the same block, and that no address is leased twice."""
        spans = sorted((lo, hi, host.name) for host in self.hosts for lo, hi in host.owned_blocks())
        for (_, hi, first), (lo, _, second) in itertools.pairwise(spans):
            assert hi <= lo, f"{first} and {second} both own {lo:x}"
        self.check_holders()

    def check_holders(self) -> None:
        """Assert that no address is leased twice."""
        holders: dict[Address, str] = {}
        for host in self.hosts:
            for address, ident in host.leases_by_address().items():
                assert address not in holders, f"{address:x}: {holders[address]} and {ident} on {host.name}"
                holders[address] = f"{ident} on {host.name}"


def cidr_texts(cidrs: tuple[Cidr, ...] | str) -> str:
    """Format the result that was passed to an allocation callback."""
    return cidrs if isinstance(cidrs, str) else " ".join(str(cidr) for cidr in cidrs)

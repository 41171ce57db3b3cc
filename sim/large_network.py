"""Many hosts that were launched with the address of one other, and the adversities that they must live through.

The hosts find each other as real ones do, but have no kernels (see `sim.fleet`). A container is an address. Only the
first of each host has a name, too: with names for ten, a thousand hosts need 10 GB more.

Each adversity ends with `settle`, which fails unless all hosts that run agree, reach each other, have few links, and
answer exactly the names of these hosts.
`tests/sim/test_sparse_graph.py` runs this with some dozen hosts, `bench.large_network` with a thousand.
"""

from __future__ import annotations

import gc
import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import product
from typing import Protocol, cast

from core.config import Config, Recovered, SeedMode
from core.context import Network
from core.events import Allocate, CommandReceived, NameAdd
from core.facts.types import AddressRecord, LinkRecord, NameRecord
from core.ipam.universe import universe_of
from core.replica import Replica
from core.types import Address, address_text
from crdt.store import Pool
from sim.fleet import SEEDS_MAX, UNIVERSE, GossipMetrics, Ledger, lan_path
from sim.world.host import Host, MakeReplicaLike, ReplicaLike
from sim.world.names import address_of, peer_name
from sim.world.world import World

SECOND_US = 1_000_000
LOOK_US = SECOND_US // 4
SETTLE_MAX_S = 300
CALM_S = 12
"""Longer than any host waits before it changes a link."""
LINKS_MAX = 40
"""Hosts that others can call make up for those behind NATs. Without NATs there are 12."""


class Agent(ReplicaLike, Protocol):
    """A replica of any version."""

    @property
    def mesh(self) -> Network:
        """Whom it reaches."""


class KeptJournal(Ledger):
    """Keeps nothing of single commits, but what the store held when the agent was stopped."""

    kept: Recovered | None = None

    def recover(self, clock_s: int) -> Recovered:
        return self.kept or super().recover(clock_s)


class LargeNetwork:
    """The hosts, and what can happen to them. Methods return virtual seconds, and raise AssertionError."""

    def __init__(
        self, size: int, *, names_all: bool = False, with_nats: bool = False, older: MakeReplicaLike | None = None
    ) -> None:
        """Each host names the first of its hundred, or all. With `older`, they begin with agents of another version."""
        self._entropy = random.Random(size)
        seeds = SeedMode("seed", tuple(map(peer_name, range(min(size, SEEDS_MAX)))))
        common = Config(peer_name(0), "", universe=universe_of(UNIVERSE), seed=seeds, datapath=False)
        configs = (
            replace(common, peer=peer_name(index), nickname=f"h{index}", targets=_targets(index, size, names_all))
            for index in range(size)
        )
        self.world = World("large", tuple(configs), partial(Replica, pool=Pool()))
        self.world.trace.is_kept = False
        self.world.network.draw_path = lan_path
        for host in self.world.hosts:
            host.disk, host.make = KeptJournal(host.config.peer), older
            if with_nats and host.index % 100 % 3 == 1:
                self.world.network.put_behind_nat(host.index)

    @property
    def running(self) -> list[tuple[Host, Agent]]:
        return [(host, cast(Agent, host.replica)) for host in self.world.hosts if host.replica is not None]

    def link_counts(self) -> list[int]:
        """Return how many links each host has, ascending."""
        return sorted(len(replica.facts.of(host.config.peer, LinkRecord)) for host, replica in self.running)

    def start(self) -> float:
        """Start all hosts within two seconds."""
        for host in self.world.hosts:
            self.world.schedule(self._entropy.randrange(2 * SECOND_US), partial(self.world.start, host))
        self.wait(2)
        return 2 + self.settle()

    def add_containers(self, count: int) -> None:
        """Give each host so many containers."""
        for (host, _), number in product(self.running, range(count)):
            self.world.apply(host, CommandReceived(host.next_request(), Allocate(f"c{number}", "")))
        self._until(
            lambda: all(len(own.facts.of(host.config.peer, AddressRecord)) >= count for host, own in self.running)
        )
        for host, replica in self.running:
            address = address_text(Address(replica.facts.of(host.config.peer, AddressRecord)[0][1].address))
            name = NameAdd("c0", f"c0.{host.name}.weave.local", (address,))
            self.world.apply(host, CommandReceived(host.next_request(), name))
        self.settle()
        assert len(self._addresses()) == count * len(self.running), "each container has an address of its own"

    def measure(self, seconds: int, *, writes: int = 0) -> GossipMetrics:
        """Count all messages for a while. At first some hosts change one fact each, which must reach all."""
        self.world.watcher = metrics = GossipMetrics(self.world, weighs=True)
        for host, _ in self._entropy.sample(self.running, writes):
            metrics.begin_write(name := f"w{self.world.now_us}-{host.index}", host)
            self.world.apply(host, CommandReceived(host.next_request(), Allocate(name, "")))
        self.wait(seconds)
        self.world.watcher = None
        assert not metrics.missing, f"{metrics.missing} deliveries are missing after {seconds} s"
        return metrics

    def restart_all(self) -> float:
        """Kill all agents at once, and start them again. No fact may change."""
        before = self.running[0][1].store.digest.root
        for host, replica in self.running:
            self._stop(host, replica)
        # The parts of an agent refer to each other, and there is no room for two thousand agents.
        gc.collect()
        took_s = self.start()
        assert self.running[0][1].store.digest.root == before, "a restart has changed facts"
        return took_s

    def upgrade_in_turn(self) -> float:
        """Replace each agent by one of today, as soon as the one before is in sync. Containers start meanwhile.

        No host may lose sight of another.
        """
        before = len(self._addresses())
        for host, replica in self.running:
            self._stop(host, replica)
            host.make = None
            self.world.start(host)
            writer, _ = self._entropy.choice(self.running)
            self.world.apply(writer, CommandReceived(writer.next_request(), Allocate(f"after-{host.name}", "")))
            self._until(lambda: all(one.mesh.in_sync for _, one in self.running))
            assert _is_one_network(self.running), f"a host is out of reach after the upgrade of {host.name}"
        took_s = self.settle()
        assert len(self._addresses()) == before + len(self.running), "each container has an address of its own"
        return took_s

    def lose_packets(self, percent: int) -> float:
        """Let all paths lose packets for a minute; return how long facts take to the last host."""
        self.world.network.lose(percent)
        metrics = self.measure(60, writes=3)
        self.world.network.lose(0)
        self.settle()
        return metrics.delay_ms(100) / 1_000

    def split_and_heal(self) -> float:
        """Cut the network in halves until each is a network of its own; return how long the heal takes."""
        halves = self.running[::2], self.running[1::2]
        for (one, _), (other, _) in product(*halves):
            self.world.network.cut(one.index, other.index)
            self.world.network.cut(other.index, one.index)
        self._until(lambda: all(map(_is_one_network, halves)))
        self.wait(CALM_S)
        self.world.network.heal()
        return self.settle()

    def lose_a_third(self) -> float:
        """Cut the power of every third host, some that others have named among them."""
        for host, _ in self.running[::3]:
            self.world.crash(host, power=True)
        return self.settle()

    def settle(self) -> float:
        """Wait until nothing changes any more; return how long it took until all hosts were one network."""
        took_s = self._until(lambda: _is_one_network(self.running))
        for _ in range(SETTLE_MAX_S // CALM_S):
            before = self.running[0][1].store.digest.root
            self.wait(CALM_S)
            if all(replica.store.digest.root == before for _, replica in self.running):
                break
        else:
            raise AssertionError("facts keep changing")
        assert _is_one_network(self.running)
        names = {
            record.name: None for host, own in self.running for _, record in own.facts.of(host.config.peer, NameRecord)
        }
        assert all(host.served.keys() == names.keys() for host, _ in self.running), "a host answers other names"
        is_old = any(host.make for host in self.world.hosts)
        assert is_old or self.link_counts()[-1] <= LINKS_MAX, self.link_counts()
        return took_s

    def wait(self, seconds: int) -> None:
        self.world.run(self.world.now_us + seconds * SECOND_US)

    def _addresses(self) -> dict[int, None]:
        return {record.address: None for _, _, record in self.running[0][1].facts.all(AddressRecord)}

    def _until(self, is_so: Callable[[], bool]) -> float:
        began_us = self.world.now_us
        while not is_so():
            assert self.world.now_us - began_us < SETTLE_MAX_S * SECOND_US, f"not so after {SETTLE_MAX_S} s"
            self.world.run(self.world.now_us + LOOK_US)
        return (self.world.now_us - began_us) / SECOND_US

    def _stop(self, host: Host, replica: Agent) -> None:
        streams = filter(None, map(replica.store.stream, replica.store.origins()))
        self.world.crash(host, power=False)
        host.disk = journal = KeptJournal(host.config.peer)
        journal.kept = Recovered(replica.facts.me, tuple(stream.delta(0) for stream in streams))


def _targets(index: int, size: int, names_all: bool) -> tuple[str, ...]:
    named = range(size) if names_all else (index - index % 100 if index % 100 else 0,)
    return tuple(address_of(other) for other in named if other != index)


def _is_one_network(members: Sequence[tuple[Host, Agent]]) -> bool:
    """Say whether each of these hosts is in sync, and finds that it reaches exactly these."""
    names = frozenset(host.config.peer for host, _ in members)
    return all(replica.mesh.in_sync and replica.mesh.reached == names for _, replica in members)

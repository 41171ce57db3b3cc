"""Simulates up to a thousand hosts in one process, to test gossip and the mesh topology at scale.

The hosts run the agent's real state machine (`Replica`), but have no kernels, and a container is only an address.
`LargeNetwork` applies faults such as packet loss, partitions and restarts, and checks that the hosts converge again.
The tests use a few dozen hosts, and `bench.large_network` more.

This simulation takes shortcuts to save memory and time. The main simulator, `sim.run`, takes none of them and checks
all invariants, but runs only a few hosts.
"""

import gc
import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import product
from typing import Protocol, cast

from core.config import Config, Recovered, SeedMode
from core.context import Network
from core.defaults import DEFAULT_RANGE
from core.effects import Persist
from core.events import Allocate, CommandReceived, NameAdd
from core.facts.types import AddressRecord, LinkRecord, NameRecord
from core.ipam.address_range import universe_of
from core.mesh.routing.topology import read_graphs
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.types import Address, address_text
from crdt.store import Pool
from sim.gossip_metrics import GossipMetrics
from sim.world.disk import Disk
from sim.world.host import Host, MakeReplicaLike, ReplicaLike
from sim.world.latency_and_loss import Path
from sim.world.names import address_of, peer_name
from sim.world.world import World

SEEDS_MAX = 512
"""Number of hosts among which the range is initially divided. More names do not fit into a fact."""
LATENCY_US = (50, 300)
"""The base latency between two hosts on a LAN."""
JITTER_US = 100
SECOND_US = 1_000_000
JOIN_US = 20_000
"""Interval between two starts, as with a script that launches fifty agents per second."""
POLL_US = SECOND_US // 4
CONVERGENCE_POLL_US = 10_000
SETTLE_MAX_S = 300
CALM_S = 12
"""Longer than any delay before a host changes a link."""
LINKS_MAX = 40
"""Publicly reachable hosts take extra links for those behind NATs. Without NATs, the maximum is 12."""


class Agent(ReplicaLike, Protocol):
    """A replica of any version."""

    @property
    def mesh(self) -> Network:
        """Its view of the mesh."""


class DiscardingDisk(Disk):
    """Acknowledges commits without storing them. A restart recovers `snapshot`, if that is set."""

    snapshot: Recovered | None = None

    def finish(self) -> list[tuple[Persist, str]]:
        batch, self._in_progress = self._in_progress, []
        return [(persist, "") for persist in batch]

    def recover(self, clock_s: int) -> Recovered:
        return self.snapshot or super().recover(clock_s)


class LargeNetwork:
    """The hosts, with workloads and faults. Methods return virtual seconds, and raise AssertionError on failure.

    So many hosts fit into one process because they share one copy of each host's replicated records (facts), both raw
    and parsed (`crdt.store.Pool`). Only the first host to receive an update verifies it. Messages are passed by
    reference, disks discard commits, and no event trace is kept.
    """

    def __init__(
        self,
        size: int,
        *,
        names_all: bool = False,
        with_nats: bool = False,
        older: MakeReplicaLike | None = None,
        static_links: int = 0,
        seed: str = "large",
    ) -> None:
        """Each host is launched with the address of the first host in its hundred, or with all if `names_all`.

        With `static_links`, discovery is off instead, and each host dials that many others (see `static_mesh`). With
        `older`, the hosts start with replicas of another version.
        """
        self._entropy = random.Random(size)
        self._write_count = 0
        if static_links:
            targets = static_mesh(size, static_links, self._entropy)
        else:
            targets = tuple(_targets(index, size, names_all) for index in range(size))
        seeds = SeedMode("seed", tuple(map(peer_name, range(min(size, SEEDS_MAX)))))
        common = Config(
            peer_name(0),
            "",
            universe=universe_of(DEFAULT_RANGE),
            seed=seeds,
            datapath=False,
            discovery=not static_links,
            # A NAT has a public address, which hosts without a password refuse.
            has_password=with_nats,
        )
        configs = (
            replace(common, peer=peer_name(index), nickname=f"h{index}", targets=tuple(map(address_of, targets[index])))
            for index in range(size)
        )
        self.world = World(seed, tuple(configs), partial(Replica, pool=Pool()))
        self.world.trace.is_kept = False
        self.world.network.draw_path = _lan_path
        for host in self.world.hosts:
            host.disk, host.make = DiscardingDisk(host.config.peer), older
            if with_nats and host.index % 100 % 3 == 1:
                self.world.network.put_behind_nat(host.index)

    @property
    def running(self) -> list[tuple[Host, Agent]]:
        return [(host, cast(Agent, host.replica)) for host in self.world.hosts if host.replica is not None]

    def link_counts(self) -> list[int]:
        """Return the number of links of each host, in ascending order."""
        return sorted(len(replica.facts.of(host.config.peer, LinkRecord)) for host, replica in self.running)

    def start(self) -> float:
        """Start all hosts within two seconds."""
        for host in self.world.hosts:
            self.world.schedule(self._entropy.randrange(2 * SECOND_US), partial(self.world.start, host))
        self.wait(2)
        return 2 + self.settle()

    def start_in_turn(self) -> float:
        """Start the hosts in order, and return the time from the last start until convergence."""
        for host in self.world.hosts:
            self.world.run(host.index * JOIN_US)
            self.world.start(host)
        return self.converge()

    def add_containers(self, count: int) -> None:
        """Add `count` containers to each host.

        Only the first container of each host gets a DNS name: with ten names each, a thousand hosts need 10 GB more.
        """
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

    def observe(self) -> GossipMetrics:
        """Start to count all messages from zero."""
        self.world.watcher = metrics = GossipMetrics(self.world, counts_bytes=True)
        return metrics

    def write(self, metrics: GossipMetrics, count: int, *, seconds: int) -> None:
        """Run for `seconds`, during which `count` addresses are allocated at random times on random hosts."""
        for _ in range(count):
            host = self._entropy.choice(self.world.hosts[:SEEDS_MAX])
            self.world.schedule(self._entropy.randrange(seconds * SECOND_US), partial(self._write, metrics, host))
        self.wait(seconds)

    def measure(self, seconds: int, *, writes: int = 0) -> GossipMetrics:
        """Count all messages for a while. At the start, `writes` hosts each write a fact that must reach all."""
        metrics = self.observe()
        for host, _ in self._entropy.sample(self.running, writes):
            self._write(metrics, host)
        self.wait(seconds)
        self.world.watcher = None
        assert not metrics.missing, f"{metrics.missing} deliveries are missing after {seconds} s"
        return metrics

    def restart_all(self) -> float:
        """Kill all agents at once, and start them again. No fact may change."""
        before = self.running[0][1].store.digest.root
        for host, replica in self.running:
            self._stop(host, replica)
        # Replicas contain reference cycles, and two thousand of them would not fit into memory.
        gc.collect()
        took_s = self.start()
        assert self.running[0][1].store.digest.root == before, "a restart has changed facts"
        return took_s

    def upgrade_in_turn(self) -> float:
        """Upgrade each agent as soon as the previous one is in sync, while containers start.

        All hosts must stay reachable.
        """
        before = len(self._addresses())
        for host, replica in self.running:
            self._stop(host, replica)
            host.make = None
            self.world.start(host)
            writer, _ = self._entropy.choice(self.running)
            self.world.apply(writer, CommandReceived(writer.next_request(), Allocate(f"after-{host.name}", "")))
            self._until(lambda: all(replica.mesh.in_sync for _, replica in self.running))
            assert _is_one_network(self.running), f"a host is unreachable after the upgrade of {host.name}"
        took_s = self.settle()
        assert len(self._addresses()) == before + len(self.running), "each container has an address of its own"
        return took_s

    def lose_packets(self, percent: int) -> float:
        """Lose packets on all paths for a minute, and return the longest delay of a fact."""
        self.world.network.lose(percent)
        metrics = self.measure(60, writes=3)
        self.world.network.lose(0)
        self.settle()
        return metrics.delay_ms(100) / 1_000

    def split(self) -> None:
        """Partition the hosts with even indices from those with odd ones."""
        for one, other in product(self.world.hosts[::2], self.world.hosts[1::2]):
            self.world.network.cut(one.index, other.index)
            self.world.network.cut(other.index, one.index)

    def split_and_heal(self) -> float:
        """Partition the network until each half has formed its own mesh, and return how long the heal takes."""
        halves = self.running[::2], self.running[1::2]
        self.split()
        self._until(lambda: all(map(_is_one_network, halves)))
        self.wait(CALM_S)
        self.world.network.heal()
        return self.settle()

    def lose_a_third(self) -> float:
        """Power off every third host, including some that others were launched with."""
        for host, _ in self.running[::3]:
            self.world.crash(host, power=True)
        return self.settle()

    def is_converged(self) -> bool:
        """Return whether all hosts are running and hold the same facts, which describe a connected mesh."""
        stores = [replica.store for _, replica in self.running]
        size = len(self.world.hosts)
        if len(stores) < size or any(store.digest.buckets != stores[0].digest.buckets for store in stores):
            return False
        assert all(store == stores[0] for store in stores), "equal digests imply equal stores"
        return len(read_graphs(self.running[0][1].facts)[0].reachable(peer_name(0))) == size

    def converge(self, timeout_s: int = SETTLE_MAX_S) -> float:
        """Wait until `is_converged`, and return how long that took."""
        return self._until(self.is_converged, timeout_s, CONVERGENCE_POLL_US)

    def settle(self) -> float:
        """Wait until the facts are stable, and return how long it took until all running hosts reached each other.

        This fails unless all running hosts hold the same facts, reach each other, have few links, and resolve exactly
        the DNS names of the running hosts' containers.
        """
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
        assert all(host.served.keys() == names.keys() for host, _ in self.running), "a host resolves the wrong names"
        is_old = any(host.make for host in self.world.hosts)
        assert is_old or self.link_counts()[-1] <= LINKS_MAX, self.link_counts()
        return took_s

    def wait(self, seconds: int) -> None:
        self.world.run(self.world.now_us + seconds * SECOND_US)

    def _addresses(self) -> OrderedSet[int]:
        return OrderedSet(record.address for _, _, record in self.running[0][1].facts.all(AddressRecord))

    def _write(self, metrics: GossipMetrics, host: Host) -> None:
        self._write_count += 1
        metrics.begin_write(name := f"w{self._write_count}", host)
        self.world.apply(host, CommandReceived(host.next_request(), Allocate(name, "")))

    def _until(self, condition: Callable[[], bool], timeout_s: int = SETTLE_MAX_S, poll_us: int = POLL_US) -> float:
        began_us = self.world.now_us
        while not condition():
            assert self.world.now_us - began_us < timeout_s * SECOND_US, (
                f"the hosts have not converged within {timeout_s} s"
            )
            self.world.run(self.world.now_us + poll_us)
        return (self.world.now_us - began_us) / SECOND_US

    def _stop(self, host: Host, replica: Agent) -> None:
        streams = filter(None, map(replica.store.stream, replica.store.origins()))
        self.world.crash(host, power=False)
        host.disk = journal = DiscardingDisk(host.config.peer)
        journal.snapshot = Recovered(replica.facts.me, tuple(stream.delta(0) for stream in streams))


def static_mesh(size: int, links: int, entropy: random.Random) -> tuple[tuple[int, ...], ...]:
    """Return the earlier hosts that each host dials, at random, such that each half stays connected after `split`."""
    targets: list[tuple[int, ...]] = []
    for index in range(size):
        same_half = range(index % 2, index, 2)
        first = entropy.sample(same_half, min(1, len(same_half)))
        others = [other for other in range(index) if other not in first]
        targets.append(tuple(sorted((*first, *entropy.sample(others, min(links - len(first), len(others)))))))
    return tuple(targets)


def _lan_path(entropy: random.Random) -> Path:
    return Path(entropy.randint(*LATENCY_US), JITTER_US)


def _targets(index: int, size: int, names_all: bool) -> tuple[int, ...]:
    named = range(size) if names_all else (index - index % 100 if index % 100 else 0,)
    return tuple(other for other in named if other != index)


def _is_one_network(members: Sequence[tuple[Host, Agent]]) -> bool:
    """Return whether each of these hosts is in sync, and reaches exactly these hosts."""
    names = frozenset(host.config.peer for host, _ in members)
    return all(replica.mesh.in_sync and replica.mesh.reached == names for _, replica in members)

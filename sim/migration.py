"""Simulates a live, host-by-host migration from Weave Net, with crashes, partitions and ongoing address allocation.

Migrated hosts run the agent's real state machine (`Replica`). Weave Net is a simple model: each address belongs to one
host, a host allocates its lowest free address, and hosts grant each other parts of their ranges. A newly migrated host
must adopt the container interfaces that Weave Net left in its kernel, including their MAC addresses.

`migrate` checks after every step that no address is used by two containers, and that Weave Net's containers keep their
addresses and interfaces. At the end, it checks that no address range is still reserved for Weave Net. `make soak` runs
it with fresh random seeds.
"""

import random
from dataclasses import replace

from core.config import WEAVE_NET, Config, SeedMode
from core.events import AttachRequested, CommandReceived, FinishMigration, RemovePeers
from core.ipam.address_range import universe_of
from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.objects import Bridge, ContainerAddress, ContainerLinkUp, ContainerVeth
from core.membership.migration import unclaimed
from core.protocol.wire import decode, encode
from core.replica import Replica
from core.types import Address, address_text
from sim.expected.state import Violation
from sim.run import MakeReplica
from sim.world.host import Host
from sim.world.names import address_of, netns_of, peer_name
from sim.world.world import World

UNIVERSE, PREFIX, IFNAME = universe_of("10.32.0.0/26"), 26, "ethwe"
"""Small, so that hosts run out of addresses and request space from each other."""
OUTSIDE = "10.2.1"
"""A subnet outside the allocation range, for fixed addresses."""
STEPS = 80
STEP_US = (1_000, 3_000_000)
SETTLE_US = 420_000_000
"""Longer than the back-off between two dials."""


def migrate(seed: int, make: MakeReplica = Replica) -> dict[str, int]:
    """Run the migration for a seed; return the number of steps of each kind. Raises: Violation."""
    return _Migration(seed, make).play()


class _Migration:
    def __init__(self, seed: int, make: MakeReplica) -> None:
        self._random = random.Random(f"migration/{seed}")
        count = self._random.randint(2, 5)
        configs = tuple(
            Config(peer_name(index), f"h{index}", targets=(address_of(0),) if index else (), universe=UNIVERSE)
            for index in range(count)
        )
        self._world = World(str(seed), configs, make, codec=lambda message: decode(encode(message)))
        (subnet,) = UNIVERSE.parts
        # The last share belongs to a host that died long ago.
        self._owners = {at: (at - subnet.lo) * (count + 1) // subnet.size for at in range(subnet.lo, subnet.hi)}
        self._free = dict.fromkeys(range(subnet.lo + 1, subnet.hi - 1))
        self._old = list(self._world.hosts)
        for host in self._old:
            host.kernel.leave_behind((Bridge(host.config.bridge, host.config.peer, host.config.mtu),))
        self._moved: list[Host] = []
        self._adopted: dict[tuple[int, str], str] = {}
        """The CIDR of each container that Weave Net has attached, by host and name."""
        self._macs: dict[tuple[int, str], str] = {}
        self._lost: list[Host] = []
        """The migrated hosts that are gone for good."""
        self._done: dict[str, int] = {}

    def play(self) -> dict[str, int]:
        weights = {self._allocate_old: 6, self._grant_old: 4, self._move: 1.5, self._attach: 5, self._crash: 2}
        weights |= {self._cut: 2, self._rmpeer: 1, self._lose: 0.3}
        for _ in range(STEPS):
            (step,) = self._random.choices(tuple(weights), tuple(weights.values()))
            if step():
                self._done[step.__name__] = self._done.get(step.__name__, 0) + 1
            self._wait(self._random.randint(*STEP_US) // self._random.choice((1, 100)))
        while self._move():
            self._wait(self._random.randint(*STEP_US))
        self._finish()
        return self._done

    def _allocate_old(self) -> bool:
        host = self._random.choice(self._old) if self._old else None
        address = next((at for at in self._free if host is not None and self._owners[at] == host.index), None)
        if host is None or address is None:
            return False
        del self._free[address]
        name, cidr = f"old{len(self._free)}", f"{address_text(Address(address))}/{PREFIX}"
        if self._random.random() < 0.3:
            cidr = f"{OUTSIDE}.{len(self._free) + 1}/24"
        netns, mac = netns_of(name), f"0a:00:00:00:00:{len(self._free):02x}"
        host.netns.add(netns)
        pair = ContainerVeth(name, IFNAME, host_ifname(name, IFNAME), netns, mac, host.config.mtu, is_intact=False)
        host.kernel.leave_behind(
            (pair, ContainerAddress(name, IFNAME, netns, cidr), ContainerLinkUp(name, IFNAME, netns))
        )
        self._adopted[host.index, name], self._macs[host.index, name] = cidr, mac
        return True

    def _grant_old(self) -> bool:
        if len(self._old) < 2:
            return False
        donor, receiver = self._random.sample(self._old, 2)
        free = [at for at in self._free if self._owners[at] == donor.index]
        self._owners.update(dict.fromkeys(free[len(free) // 2 :][: self._random.randint(1, 8)], receiver.index))
        return bool(free)

    def _move(self) -> bool:
        if not self._old:
            return False
        host = self._old.pop(self._random.randrange(len(self._old)) if self._moved else 0)
        ranges = tuple((at, at + 1) for at, owner in self._owners.items() if owner == host.index)
        host.config = replace(host.config, seed=SeedMode("seed", (WEAVE_NET,), 0, ranges))
        self._moved.append(host)
        self._world.start(host)
        # As the Docker proxy does when it starts.
        for (index, name), cidr in self._adopted.items():
            if index == host.index:
                self._request_attach(host, name, *([cidr] if cidr.startswith(OUTSIDE) else []))
        return True

    def _attach(self) -> bool:
        host = self._running()
        if host is not None:
            name = f"new{self._world.now_us}"
            host.netns.add(netns_of(name))
            self._request_attach(host, name)
        return host is not None

    def _crash(self) -> bool:
        if not self._moved:
            return False
        host = self._random.choice(self._moved)
        if host.replica is None:
            self._world.start(host)
            return True
        power = self._random.random() < 0.2
        self._world.crash(host, power=power)
        if power:
            self._adopted = {key: cidr for key, cidr in self._adopted.items() if key[0] != host.index}
        return True

    def _lose(self) -> bool:
        """Lose a migrated host other than the first, once the others know it."""
        if len(self._moved) < 2 or self._lost or self._moved[-1].replica is None or self._moved[0].replica is None:
            return False
        self._world.network.heal()
        self._wait(SETTLE_US)
        host = self._moved.pop()
        self._lost.append(host)
        self._world.crash(host, power=True)
        self._adopted = {key: cidr for key, cidr in self._adopted.items() if key[0] != host.index}
        return True

    def _cut(self) -> bool:
        if self._random.random() < 0.5:
            self._world.network.heal()
        else:
            self._world.network.cut(*self._random.sample(range(len(self._world.hosts)), 2))
        self._world.tunnels.look()
        return True

    def _rmpeer(self) -> bool:
        """Follow the usual advice about an unreachable peer, which must be refused."""
        host = self._running()
        if host is not None:
            self._world.apply(host, CommandReceived(host.next_request(), RemovePeers((WEAVE_NET,))))
        return host is not None

    def _finish(self) -> None:
        self._world.network.heal()
        for host in self._moved:
            if host.replica is None:
                self._world.start(host)
        self._wait(SETTLE_US)
        first = self._moved[0]
        for host in self._lost:
            # As `weave import --finish --dead` does.
            self._world.apply(first, CommandReceived(first.next_request(), RemovePeers((host.config.peer,))))
            self._wait(STEP_US[1] * 20)
        self._world.apply(first, CommandReceived(first.next_request(), FinishMigration()))
        self._wait(STEP_US[1] * 20)
        for host in self._moved:
            assert isinstance(host.replica, Replica), "all were started"
            if unclaimed(host.replica.allocator.ring):
                raise Violation(f"on {host.name}, {WEAVE_NET} still owns addresses after the migration")

    def _running(self) -> Host | None:
        running = [host for host in self._moved if host.replica is not None]
        return self._random.choice(running) if running else None

    def _request_attach(self, host: Host, name: str, *cidrs: str) -> None:
        self._world.apply(host, AttachRequested(host.next_request(), name, IFNAME, netns_of(name), cidrs, False))

    def _wait(self, span_us: int) -> None:
        """Let time pass, then check all kernels. Raises: Violation."""
        self._world.run(self._world.now_us + span_us)
        users: dict[str, str] = {}
        for host in self._world.hosts:
            for item in host.kernel.observe():
                if (
                    isinstance(item, ContainerVeth)
                    and self._macs.get((host.index, item.container), item.mac) != item.mac
                ):
                    raise Violation(f"{item.container} has lost the interface that Weave Net created")
                if isinstance(item, ContainerAddress) and users.setdefault(item.cidr, item.container) != item.container:
                    raise Violation(f"{item.cidr} is used by {users[item.cidr]} and by {item.container}")
        for (index, name), cidr in self._adopted.items():
            has = self._world.hosts[index].kernel.addresses_of((name, IFNAME))
            if has != (cidr,):
                raise Violation(f"{name} had {cidr} under Weave Net, and now has {' '.join(has) or 'no address'}")

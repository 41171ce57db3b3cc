"""Checks the simulator's invariant I36: hosts stay together, unless a command has said that it separates them.

The expectations follow from the commands, their responses and the TCP connections, and from no rule of the agent.

**Together.** Two working hosts are in one network within `REUNION_US` if one has a working address of the other: a
target, or where they were last connected. Only a printed separation excuses them, until a target joins its groups.

**Apart.** The groups that a command has printed while all hosts were connected stay apart once no connection is left
between them. As the manual says, that ends if a host is connected or launched to another group or restored
from an older backup, or if a host leaves before the connections have closed.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import combinations

from core.effects import Answer, Ok
from core.events import CommandReceived, Connect, Event, Forget, Leave, RemovePeers, Started
from core.replica import Replica
from core.types import RequestId
from crdt.fact import Origin
from sim.checks.working_paths import HOSTS_MAX, WorkingPaths, are_connected
from sim.expected.groups import Pair, group_of
from sim.expected.separations import Sides, printed_sides
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.tcp_handshake import DIAL_TIMEOUT_US, HANDSHAKE_TIMEOUT_US

REUNION_US = 90_000_000
"""Time for a dead connection to time out, for its link to expire, and for one more dial."""
SPREAD_US = 5_000_000
"""Time for the effect of a command to reach the disks of all hosts (I41)."""
IN_FLIGHT_US = DIAL_TIMEOUT_US + HANDSHAKE_TIMEOUT_US
"""For this long, a dial from before the separation may still succeed."""


@dataclass(slots=True)
class _Promise:
    """A separation that must hold."""

    sides: Sides
    heads: dict[Origin, int] | None = None
    """The length of each host's stream once the command had spread; None until then."""
    apart_us: int | None = None
    """Since when no connection has joined the groups."""


@dataclass(frozen=True, slots=True)
class _Decision:
    """Printed groups, with the stream of the command's host and its length at that time."""

    sides: Sides
    origin: Origin
    seq: int


class SeparationChecks:
    """Follows the commands that change targets."""

    def __init__(self, simulation: Simulation, paths: WorkingPaths) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._paths = paths
        self._requests: dict[tuple[int, RequestId], Connect | Forget] = {}
        self._promises: list[_Promise] = []
        self._decisions: list[_Decision] = []
        self._commanded_us = 0
        """When a host last started, or received or answered such a command."""
        self._split_us: dict[tuple[Pair, Pair], int] = {}
        """By two hosts and their lives, since when they have been in different networks without an excuse."""

    def applied(self, host: Host, event: Event) -> None:
        """Record a start or a command."""
        if isinstance(event, Started):
            self._started(host)
        elif isinstance(event, CommandReceived) and isinstance(event.command, Connect | Forget):
            self._requested(host, event.request, event.command)
        elif isinstance(event, CommandReceived) and isinstance(event.command, Leave | RemovePeers):
            self._promises = [promise for promise in self._promises if promise.apart_us is not None]

    def answered(self, host: Host, answer: Answer) -> None:
        """Record the response to a command."""
        command = self._requests.pop((host.index, answer.request), None)
        if command is None or not isinstance(answer.reply, Ok):
            return
        self._commanded_us = self._world.now_us
        if isinstance(command, Connect):
            self._simulation.targets.connected(host, command)
        elif sides := printed_sides(answer.reply.text, self._world.hosts):
            self._printed(host, sides)

    def crashed(self, host: Host) -> None:
        """Excuse what an interrupted `weave forget` may have printed."""
        for key in [key for key in self._requests if key[0] == host.index]:
            command = self._requests.pop(key)
            if isinstance(command, Forget):
                self._excuse(host, command.peers)

    def snapshot(self) -> None:
        """Check I36. Raises: Violation."""
        running = self._simulation.up()
        if len(running) > HOSTS_MAX:
            return
        connections = _connections(running)
        self._check_together(running, connections)
        is_quiet = not self._requests and self._world.now_us - self._commanded_us >= SPREAD_US
        if self._simulation.separations and is_quiet:
            self._settle_commands()
        for promise in self._promises:
            self._check_apart(promise, connections)

    # Commands.

    def _started(self, host: Host) -> None:
        self._commanded_us = self._world.now_us
        self._simulation.targets.started(host)
        self._promises = [promise for promise in self._promises if _knows_of(host, promise)]
        self._end_promises(host, self._simulation.targets.of(host))
        saved = [decision for decision in self._decisions if _has_saved(host, decision.origin, decision.seq)]
        if saved and saved[-1] is not self._decisions[-1]:
            # After a power failure or a restore, the journal may have an earlier command, but not the last one.
            self._simulation.separations.add(saved[-1].sides)

    def _requested(self, host: Host, request: RequestId, command: Connect | Forget) -> None:
        self._commanded_us = self._world.now_us
        removed = self._simulation.targets.requested(host, command)
        self._requests[host.index, request] = command
        if isinstance(command, Connect):
            self._end_promises(host, command.peers)
        if not isinstance(host.replica, Replica):
            # Versions up to 0.12.0 separate hosts without saying so.
            self._excuse(host, removed)

    def _printed(self, host: Host, sides: Sides) -> None:
        """A command replaces the earlier ones, unless some hosts may not learn of it."""
        assert host.replica is not None, "it has responded"
        origin = host.replica.facts.me
        self._decisions.append(_Decision(sides, origin, host.replica.store.seq(origin)))
        is_united = self._is_united()
        self._simulation.separations.add(sides, replaces_others=is_united)
        self._promises = [it for it in self._promises if it.apart_us is not None and _keeps_apart(sides, it.sides)]
        if is_united and not self._simulation.scenario.cluster:
            self._promises = [_Promise(sides)]

    def _excuse(self, host: Host, addresses: Iterable[str]) -> None:
        for other in filter(None, map(self._host_at, addresses)):
            if other is not host:
                self._simulation.separations.add({host.index: 0, other.index: 1})
                self._promises = []

    def _end_promises(self, host: Host, addresses: Iterable[str]) -> None:
        """End the promises that new targets of a host overrule."""
        for other in filter(None, map(self._host_at, addresses)):
            self._promises = [it for it in self._promises if it.sides.get(host.index) == it.sides.get(other.index)]

    def _settle_commands(self) -> None:
        """Apply the commands that every host has had the time to learn of."""
        simulation = self._simulation
        if not self._is_united():
            self._promises = [promise for promise in self._promises if promise.heads is not None]
            return
        hosts = simulation.up()
        simulation.separations.join(
            (host.index, other.index) for host in hosts for other in hosts if simulation.dials_target(host, other)
        )
        streams = [(host.replica.store, host.replica.facts.me) for host in hosts if host.replica is not None]
        for promise in self._promises:
            promise.heads = promise.heads or {origin: store.seq(origin) for store, origin in streams}

    # Checks.

    def _check_together(self, running: list[Host], connections: list[Pair]) -> None:
        now_us, before = self._world.now_us, self._split_us
        self._split_us = {}
        networks = {host.index: min(group_of(host.index, connections)) for host in running}
        for one, other in combinations(running, 2):
            if networks[one.index] == networks[other.index] or not self._must_meet(one, other):
                continue
            key = (one.index, other.index), (one.life, other.life)
            self._split_us[key] = before.get(key, now_us)
            if now_us - self._split_us[key] >= REUNION_US:
                raise Violation(f"I36: {one.name} and {other.name} do not reconnect, but no command has separated them")

    def _check_apart(self, promise: _Promise, connections: list[Pair]) -> None:
        now_us, sides = self._world.now_us, promise.sides
        across = [(one, other) for one, other in connections if sides.get(one) != sides.get(other)]
        if promise.heads is None:
            return
        if not across:
            promise.apart_us = promise.apart_us or now_us
        elif promise.apart_us is None or now_us - promise.apart_us <= IN_FLIGHT_US:
            promise.apart_us = None
        else:
            names = " and ".join(self._world.hosts[index].name for index in across[0])
            raise Violation(f"I36: {names} are connected, although 'weave forget' has separated their groups")

    # Queries.

    def _must_meet(self, one: Host, other: Host) -> bool:
        simulation = self._simulation
        has_address = simulation.knows_address(one, other) or simulation.knows_address(other, one)
        return (
            has_address and self._paths.lets_connect(one, other) and not simulation.separations.may_be_apart(one, other)
        )

    def _is_united(self) -> bool:
        """Return whether all hosts that are not retired have been working and connected for a while."""
        first, *others = hosts = [host for host in self._world.hosts if host.index not in self._simulation.retired]
        is_settled = all(self._paths.is_dependable(first, other) for other in others)
        return is_settled and len(group_of(first.index, _connections(hosts))) == len(hosts)

    def _host_at(self, target: str) -> Host | None:
        """Return the host that has or had an address."""
        address, addresses = target.partition(":")[0], self._world.network.addresses
        return self._world.hosts[addresses.last_host_at(address)] if addresses.is_known(address) else None


def _connections(hosts: list[Host]) -> list[Pair]:
    return [(one.index, other.index) for one, other in combinations(hosts, 2) if are_connected(one, other)]


def _keeps_apart(new: Sides, old: Sides) -> bool:
    """Return whether new groups part all hosts that the old ones have parted."""
    return all(new.get(one) != new.get(other) for one, other in combinations(old, 2) if old[one] != old[other])


def _knows_of(host: Host, promise: _Promise) -> bool:
    """Return whether a starting agent has the command in its journal, or has no journal and so knows no addresses."""
    if promise.heads is None or not isinstance(host.replica, Replica):
        return False
    return not host.disk.synced.count or all(_has_saved(host, origin, seq) for origin, seq in promise.heads.items())


def _has_saved(host: Host, origin: Origin, seq: int) -> bool:
    """Return whether a host's journal has a stream up to a sequence number, or a later incarnation of it."""
    saved = host.disk.synced
    return saved.seq(origin) >= seq or any(other > origin for other in saved.incarnations(origin.peer))

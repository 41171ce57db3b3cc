"""Checks what `weave forget` promises. The expectations follow from the commands and the TCP connections.

I36: two groups that were separated as the manual says stay apart, until a host gets a target in the other group. This
applies once the command has reached all hosts, and no connection is left between the groups. It ends if a disk
loses the command, or if hosts leave or change their addresses.

I37: forgetting a retired host separates no others.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import product

from core.events import CommandReceived, Connect, Event, Forget, Started
from core.ordered_set import OrderedSet
from crdt.fact import Origin
from sim import actions
from sim.checks.working_paths import SETTLED_US, WorkingPaths, are_connected
from sim.expected.groups import Pair, group_of
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.tcp_handshake import DIAL_TIMEOUT_US, HANDSHAKE_TIMEOUT_US

SPREAD_US = 2_000_000
"""Time for a working host to save a command, and for the others to react to it."""
IN_FLIGHT_US = DIAL_TIMEOUT_US + HANDSHAKE_TIMEOUT_US
"""For this long, a dial from before the separation may still succeed."""
TURNOVER = (actions.ResetHost, actions.Retire, actions.ReplaceHost, actions.Renumber)


@dataclass(slots=True)
class _Separation:
    """A `weave forget` of a connected target."""

    at_us: int
    heads: dict[Origin, int] | None = None
    """What all hosts held once the command had spread; None until then."""
    apart_us: int | None = None
    """Since when no connection has joined the groups."""


class SeparationChecks:
    """Follows the targets of all hosts."""

    def __init__(self, simulation: Simulation, paths: WorkingPaths) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._paths = paths
        self._targets: dict[tuple[int, str], Pair] = {}
        """By host and address: that host, and the one at the address."""
        self._separations: dict[Pair, _Separation] = {}
        self._launched: OrderedSet[int] = OrderedSet()

    def applied(self, host: Host, event: Event) -> None:
        """Record the launches and commands that change a host's targets."""
        if isinstance(event, Started):
            self._started(host)
        elif isinstance(event, CommandReceived) and isinstance(event.command, Connect):
            self._add_targets(host, event.command.peers, replace=event.command.replace)
        elif isinstance(event, CommandReceived) and isinstance(event.command, Forget):
            self._forget(host, event.command.peers)

    def snapshot(self) -> None:
        """Check I36 and I37. Raises: Violation."""
        simulation = self._simulation
        if self._separations and self._have_members_changed():
            self._separations.clear()
        for pair, separation in self._separations.items():
            if separation.heads is None and self._world.now_us - separation.at_us >= SPREAD_US:
                separation.heads = self._common_heads()
            if separation.heads is not None:
                self._check_apart(pair, separation)
        if any(target in simulation.retired for _, target in simulation.forgotten):
            self._check_together()

    def _started(self, host: Host) -> None:
        if not host.config.resume or host.index not in self._launched:
            self._add_targets(host, host.config.targets, replace=True)
        self._launched.add(host.index)
        self._separations = {
            pair: separation
            for pair, separation in self._separations.items()
            if separation.heads is not None and _holds(host, separation.heads)
        }

    def _add_targets(self, host: Host, addresses: tuple[str, ...], *, replace: bool) -> None:
        kept = {key: pair for key, pair in self._targets.items() if not replace or pair[0] != host.index}
        targets = kept | self._pairs(host, addresses)
        if targets != self._targets:
            # The groups have changed, which the hosts on the other side cannot know.
            self._separations.clear()
        self._targets = targets

    def _forget(self, host: Host, addresses: tuple[str, ...]) -> None:
        now_us = self._world.now_us
        self._separations = {pair: _Separation(now_us) for pair in self._separations}
        for key, pair in self._pairs(host, addresses).items():
            other = self._world.hosts[pair[1]]
            if self._targets.pop(key, None) and are_connected(host, other) and self._is_calm(host, other):
                self._separations[pair] = _Separation(now_us)

    def _check_apart(self, pair: Pair, separation: _Separation) -> None:
        hosts, now_us = self._world.hosts, self._world.now_us
        targets = self._targets.values()
        if pair[1] in group_of(pair[0], targets):
            return
        # Nobody can tell which host is at a target that cannot be dialled.
        usable = [(one, other) for one, other in targets if self._simulation.can_dial(hosts[one], hosts[other])]
        across = product(group_of(pair[0], usable), group_of(pair[1], usable))
        joined = next(((one, other) for one, other in across if are_connected(hosts[one], hosts[other])), None)
        if joined is None:
            separation.apart_us = separation.apart_us or now_us
        elif separation.apart_us is None or now_us - separation.apart_us <= IN_FLIGHT_US:
            separation.apart_us = None
        else:
            names = " and ".join(hosts[index].name for index in joined)
            raise Violation(f"I36: {names} are connected, although 'weave forget' has separated their groups")

    def _check_together(self) -> None:
        hosts = self._world.hosts
        connected = [(one, other) for one, other in self._paths.since_us if are_connected(hosts[one], hosts[other])]
        for one, other in self._paths.since_us:
            if self._is_calm(hosts[one], hosts[other]) and other not in group_of(one, connected):
                names = f"{hosts[one].name} and {hosts[other].name}"
                raise Violation(f"I37: {names} do not reconnect after a retired host was forgotten")

    def _is_calm(self, one: Host, other: Host) -> bool:
        """Return whether two hosts have a working path, and no path has changed for a while."""
        changed_us = max(self._paths.changed_us, self._paths.frozen_us)
        return self._paths.is_settled(one, other) and self._world.now_us - changed_us >= SETTLED_US

    def _have_members_changed(self) -> bool:
        simulation = self._simulation
        is_automatic = simulation.scenario.cluster or any(host.config.ephemeral_ms for host in self._world.hosts)
        has_turnover = any(kind in TURNOVER for kind, _ in simulation.applied_us)
        return bool(is_automatic or has_turnover or simulation.called_dead or simulation.reinstalled)

    def _common_heads(self) -> dict[Origin, int] | None:
        """Return the length of each host's stream, if all hosts work and have all of them."""
        hosts = self._world.hosts
        heads = {}
        for host in hosts:
            if host.replica is None or self._world.now_us - self._paths.frozen_us < SETTLED_US:
                return None
            heads[host.replica.facts.me] = host.replica.store.seq(host.replica.facts.me)
        return heads if all(_holds(host, heads) for host in hosts) else None

    def _pairs(self, host: Host, addresses: tuple[str, ...]) -> dict[tuple[int, str], Pair]:
        dialled = self._world.network.lans.dialled
        indices = {address: dialled(host.index, address.partition(":")[0]) for address in addresses}
        return {(host.index, address): (host.index, index) for address, index in indices.items() if index is not None}


def _holds(host: Host, heads: dict[Origin, int]) -> bool:
    """Return whether an agent has these streams up to these lengths, or later incarnations of them."""
    assert host.replica is not None, "its agent is running"
    saved = host.replica.store
    return all(
        saved.seq(origin) >= seq or any(other > origin for other in saved.incarnations(origin.peer))
        for origin, seq in heads.items()
    )

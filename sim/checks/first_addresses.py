"""Checks the simulator's invariant I55, on hosts that were launched without `--ipalloc-init`.

Hosts have joined each other once working connections have linked them for `JOINED_US`. They are then one network until
they lose their journals, whatever else fails.

- The hosts of a network end up in one ring, and never hand out the same address. Exempt is a network that was formed
  from two that had both requested addresses. A host that was absent from a merge may hand out duplicates meanwhile.
- A host that has joined the first host of a small network gets its first addresses without any other host.
- While all hosts are connected, a request for a free address is answered within `PROMPT_US`, also after a restart.

All of this follows from connections, requests and responses. It applies while a run has had only the `KNOWN_STEPS`.
"""

from dataclasses import dataclass
from itertools import combinations

from core.ordered_set import OrderedSet
from sim import actions
from sim.checks.rings import ring_of
from sim.checks.working_paths import are_connected
from sim.expected.groups import group_of
from sim.expected.state import Pending, Violation
from sim.simulation import Simulation
from sim.world.host import Host

JOINED_US, PROMPT_US = 3_000_000, 6_000_000
ROUND_TRIP_MAX_US = 200_000
"""The times above are a few dozen round trips."""
HOSTS_MAX, PREFIX_MAX, USERS_MAX = 8, 20, 4
"""The limits within which addresses are certainly plentiful: of hosts, of the range, and of each host's containers."""
KNOWN_STEPS = (
    actions.AllocateAddresses,
    actions.AllocateInSubnet,
    actions.Attach,
    actions.ConnectTo,
    actions.CutPower,
    actions.Delay,
    actions.Heal,
    actions.Kill,
    actions.Reinstall,
    actions.Split,
    actions.Start,
)


@dataclass(eq=False, slots=True)
class _Network:
    """What is known about some hosts that have joined each other."""

    has_requests: bool = False
    may_be_split: bool = False
    """It was formed from two networks that had both requested addresses."""
    may_have_duplicates: bool = False
    """One of its hosts was absent when it was formed, and has not heard of that."""


class FirstAddressChecks:
    """Tracks which hosts have joined each other."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._networks: dict[object, _Network] = {}
        """By journal."""
        self._linked_us: dict[tuple[int, int], int] = {}
        """Since when working connections have linked two hosts, directly or through others."""
        self._has_met_first_host: OrderedSet[object] = OrderedSet()
        """The journals of the hosts that have joined the only first host of their scenario, and of that host."""
        scenario = simulation.scenario
        is_plain = not any(spec.ring or spec.universe or spec.ephemeral_ms for spec in scenario.hosts)
        is_default = scenario.default_init and scenario.ring == "consensus" and is_plain and not scenario.cluster
        is_large = all(it.universe and it.universe.parts[0].prefix <= PREFIX_MAX for it in scenario.configs())
        self._applies = is_default and is_large and len(scenario.hosts) <= HOSTS_MAX

    def probe(self) -> None:
        """Follow the connections, and check responses and waiting requests. Raises: Violation."""
        if not self._still_applies():
            return
        self._follow_links()
        for address, holders in self._simulation.expected.shared.items():
            for one, other in combinations((self._world.hosts[holder.host] for holder in holders), 2):
                network = self._network_of(one)
                if network is self._network_of(other) and not (network.may_be_split or network.may_have_duplicates):
                    raise Violation(f"I55: {one.name} and {other.name} had joined each other, but both use {address}")
        for host in self._simulation.up():
            for pending in self._simulation.expected.pending[host.index].values():
                if pending.kind in ("take", "attach"):
                    self._check_prompt(host, pending)

    def unfinished(self) -> list[str]:
        """Describe the hosts that have joined each other, but are in different rings."""
        pairs = combinations(self._simulation.up(), 2) if self._still_applies() else ()
        return [
            f"I55: {one.name} and {other.name} had joined each other, but are in different rings"
            for one, other in pairs
            if self._network_of(one) is self._network_of(other) and not self._network_of(one).may_be_split
            if (ours := ring_of(one)) and (theirs := ring_of(other)) and ours.ring_id != theirs.ring_id
        ]

    def _still_applies(self) -> bool:
        self._applies = self._applies and all(kind in KNOWN_STEPS for kind, _ in self._simulation.applied_us)
        return self._applies

    def _network_of(self, host: Host) -> _Network:
        return self._networks.setdefault(host.disk.lifetime, _Network())

    def _follow_links(self) -> None:
        now_us, hosts = self._world.now_us, self._world.hosts
        direct = [(one.index, other.index) for one, other in combinations(hosts, 2) if self._is_working(one, other)]
        linked = [(host.index, index) for host in hosts for index in group_of(host.index, direct)]
        self._linked_us = {pair: self._linked_us.get(pair, now_us) for pair in linked}
        for host in hosts:
            self._network_of(host).has_requests |= bool(self._simulation.expected.users[host.index])
        first_hosts = [host for host in hosts if not host.config.targets]
        for (one, other), since_us in self._linked_us.items():
            if now_us - since_us >= JOINED_US:
                self._join(hosts[one], hosts[other])
                if one != other and first_hosts == [hosts[other]] and not self._simulation.reinstalled:
                    self._has_met_first_host.add_all((hosts[one].disk.lifetime, hosts[other].disk.lifetime))

    def _is_working(self, one: Host, other: Host) -> bool:
        network, ends = self._world.network, (one.index, other.index)
        is_open = network.passes(*ends) and network.passes(other.index, one.index)
        return is_open and network.round_trip_us(*ends) <= ROUND_TRIP_MAX_US and are_connected(one, other)

    def _join(self, one: Host, other: Host) -> None:
        ours, theirs = self._network_of(one), self._network_of(other)
        if ours is theirs:
            return
        members = [host for host in self._world.hosts if self._network_of(host) in (ours, theirs)]
        is_anyone_absent = any((one.index, host.index) not in self._linked_us for host in members)
        merged = _Network(
            ours.has_requests or theirs.has_requests,
            ours.may_be_split or theirs.may_be_split or (ours.has_requests and theirs.has_requests),
            ours.may_have_duplicates or theirs.may_have_duplicates or is_anyone_absent,
        )
        self._networks.update((host.disk.lifetime, merged) for host in members)

    def _check_prompt(self, host: Host, pending: Pending) -> None:
        now_us, users = self._world.now_us, self._simulation.expected.users
        is_modest = all(len(of_host) <= USERS_MAX for of_host in users) and not self._network_of(host).may_be_split
        if now_us - pending.asked_us < PROMPT_US or not is_modest:
            return
        waits = f"I55: {host.name} has not answered {pending.kind} {pending.user} for {PROMPT_US // 1_000_000} s"
        if host.life == 1 and not pending.subnet and host.disk.lifetime in self._has_met_first_host:
            raise Violation(f"{waits}, although it had joined the first host")
        since_us = max(self._linked_us.get((host.index, other.index), now_us) for other in self._world.hosts)
        if now_us - since_us >= PROMPT_US:
            raise Violation(f"{waits}, although all hosts are connected")

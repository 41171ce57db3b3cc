"""Checks the simulator's invariant I30: containers whose hosts have a working path communicate, also during faults.

Once a second, the oldest container of each host sends a unicast and a broadcast to those of the other hosts, and their
names are looked up. The unicast is an IP packet where networks and policies allow that, and otherwise a bare frame.
Hosts must also have routes to each other, which is all that can be seen of hosts without containers.

`working_paths` decides to which hosts this applies. A failover may lose probes, but:

- not for longer than `FAILOVER_US` after the last change in the world;
- not for `SETTLED_US`, however often something changes;
- once nothing has changed for `SETTLED_US`, or `REWIRED_US` in a large network, not twice in a row, and no route twice
  at all. So a network that has converged stays so.

A large network may take 75 s to become stable. Traffic is checked during faults with up to 16 running hosts, and is not
required in these cases:

- A host's agent is paused, or its disk or kernel is failing. This also affects the traffic that it relays.
- A link loses more than 30% of its packets, blocks or keeps breaking TCP connections, or is too slow.
- A connection has died silently, and has not timed out yet.
- Neither host has a working target or remembered address for the other.
- Reconnection takes longer, because an address has never responded, or more than eight hosts may be lost.
"""

from collections.abc import Iterator
from typing import NamedTuple

from core.dns.answer_types import NameAnswers
from core.dns.records import network_key
from core.replica import Replica
from core.types import address_of
from sim import actions
from sim.action import Action, ActionCategory
from sim.checks import traffic
from sim.checks.working_paths import SETTLED_US, Pair, WorkingPaths
from sim.expected.state import User, Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import name_of
from sim.world.packets import EVERYBODY, PacketTrace, Plug

FAILOVER_US = 15_000_000
"""The slowest failover takes 11 s to detect (`docs/explanation/transports.md`), and routes must then be updated."""
REWIRED_US = 75_000_000
"""A large network replaces a link once that has timed out or is no longer held, and its broadcast trees then change."""
POLICY_CHANGES = (
    *(actions.ApplyPolicy, actions.RemovePolicy, actions.LabelContainer),
    *(actions.ApplyPolicyYaml, actions.RemoveNamedPolicy),
    *(actions.KubectlApply, actions.KubectlDelete, actions.LabelPod),
)


class _Prober(NamedTuple):
    """The container that sends and receives the probes of a host."""

    user: User
    plug: Plug
    since_us: int


class _Loss(NamedTuple):
    """A probe that has failed."""

    what: str
    """`routing`, `unicast`, `broadcast` or `DNS`."""
    since_us: int
    """Since when the containers concerned have been running."""
    detail: str


class ConnectivityChecks:
    """Sends probes between the hosts that have a working path."""

    def __init__(self, simulation: Simulation, paths: WorkingPaths) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._paths = paths
        self._probers: dict[int, _Prober] = {}
        self._failing_us: dict[tuple[Pair, str], int] = {}
        """Since when each kind of probe has failed without interruption."""
        self._unrouted_us: dict[Pair, int] = {}
        """When each pair last had no route."""
        self._disturbed_us = 0
        self.partition_probes = 0
        """How often two containers had to reach each other while a running host was cut off from them."""

    def performed(self, action: Action) -> None:
        """Record a step that may cause a failover."""
        if action.tone is not ActionCategory.USE or isinstance(action, POLICY_CHANGES):
            self._disturbed_us = self._world.now_us

    def snapshot(self) -> None:
        """Check I30. Raises: Violation."""
        hosts, now_us = self._world.hosts, self._world.now_us
        self._probers = {host.index: prober for host in self._simulation.up() if (prober := self._prober(host))}
        before, self._failing_us = self._failing_us, {}
        for pair, loss in self._losses():
            failing_us = self._failing_us[pair, loss.what] = before.get((pair, loss.what), now_us)
            one, other = hosts[pair[0]], hosts[pair[1]]
            if self._is_overdue(one, other, loss, failing_us):
                age_s, failing_s = ((now_us - at_us) // 1_000_000 for at_us in (self._paths.since_us[pair], failing_us))
                raise Violation(
                    f"I30: {one.name} has had a working path to {other.name} for {age_s} s, but {loss.what} has "
                    f"failed for {failing_s} s: {loss.detail}"
                )
            if loss.what == "routing":
                self._unrouted_us[pair] = now_us

    def _is_overdue(self, one: Host, other: Host, loss: _Loss, failing_us: int) -> bool:
        now_us, paths, pair = self._world.now_us, self._paths, (one.index, other.index)
        since_us = max(paths.since_us[pair], loss.since_us, paths.frozen_relay_us(one, other))
        if now_us - since_us < SETTLED_US:
            return False
        changed_us = max(paths.changed_us, self._disturbed_us)
        stable_us = changed_us + (REWIRED_US if self._simulation.scenario.sparse else SETTLED_US)
        if now_us >= stable_us:
            is_repeated = loss.what == "routing" and self._unrouted_us.get(pair, -1) >= stable_us
            return now_us > failing_us or is_repeated
        return now_us - max(failing_us, changed_us) >= FAILOVER_US or now_us - failing_us >= SETTLED_US

    def _prober(self, host: Host) -> _Prober | None:
        """Return the container that has probed so far, or else the oldest one that is running."""
        users, tables = self._simulation.expected.users[host.index], host.kernel.tables()
        before = self._probers.get(host.index)
        for user in users.values() if before is None else (before.user, *users.values()):
            if users.get(user.name) is not user or not user.is_running:
                continue
            plug = next((plug for plug in tables.plugs.values() if plug.endpoint[0] == user.interface_owner), None)
            if plug is not None and plug.is_up and plug.endpoint not in host.kernel.meddled:
                is_same = before is not None and before.user is user and before.plug.ifindex == plug.ifindex
                return _Prober(user, plug, before.since_us if before is not None and is_same else self._world.now_us)
        return None

    def _losses(self) -> Iterator[tuple[Pair, _Loss]]:
        hosts, probers, send = self._world.hosts, self._probers, self._world.traffic.probe
        for one, other in self._paths.since_us:
            replica = hosts[one].replica
            if isinstance(replica, Replica) and hosts[other].config.peer not in replica.mesh.next_hops:
                yield (one, other), _Loss("routing", 0, "it has no route")
        pairs = [(one, other) for one, other in self._paths.since_us if one in probers and other in probers]
        senders = {
            index: traffic.container_of(
                self._simulation, hosts[index], probers[index].plug, probers[index].user.network
            )
            for index in dict.fromkeys(one for one, _ in pairs)
        }
        # Unicast comes first, because a broadcast would repair what the hosts have learned.
        unicasts = {(one, other): self._unicast(senders[one], senders[other]) for one, other in pairs}
        broadcasts = {one: send(hosts[one], probers[one].plug, EVERYBODY) for one in senders}
        for one, other in pairs:
            since_us = max(probers[one].since_us, probers[other].since_us)
            for what, trace in (("unicast", unicasts[one, other]), ("broadcast", broadcasts[one])):
                if (other, probers[other].plug.endpoint) not in trace.copies:
                    yield (one, other), _Loss(what, since_us, traffic.drops_text(hosts, trace))
            if name := self._unresolved(hosts[one], probers[other].user):
                yield (one, other), _Loss("DNS", since_us, f"{name} does not resolve")
            is_due = self._world.now_us - max(since_us, self._paths.since_us[one, other]) >= SETTLED_US
            self.partition_probes += is_due and self._is_partitioned(hosts[one])

    def _unicast(self, sender: traffic.Container, receiver: traffic.Container) -> PacketTrace:
        packet = traffic.allowed_packet(sender, receiver)
        return self._world.traffic.probe(sender.host, sender.plug, receiver.plug.mac, packet)

    def _unresolved(self, host: Host, user: User) -> str:
        """Return the name of a container if a host's DNS server is running, but does not have it."""
        if not host.is_serving or "amnesia" in self._simulation.scenario.allow:
            return ""
        wanted = [address_of(text) for text in user.addresses]
        return "" if any(answer.address in wanted for answer in dns_answers_of(host, user).hosts) else _dns_name(user)

    def _is_partitioned(self, host: Host) -> bool:
        """Return whether a cut separates a host from another that is running."""
        network = self._world.network
        return any(
            (host.index, other.index) not in self._paths.since_us and network.is_cut(host.index, other.index)
            for other in self._simulation.up()
        )


def dns_answers_of(host: Host, user: User) -> NameAnswers:
    """Return the records that a host's DNS server has for the first name of a container."""
    key = network_key(_dns_name(user)) if user.network else _dns_name(user).lower()
    return host.served.get(key) or NameAnswers(key)


def _dns_name(user: User) -> str:
    return user.names[0] if user.names else name_of(user.name)

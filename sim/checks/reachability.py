"""Checks that simulated hosts deliver frames between overlay interfaces (endpoints) correctly.

These rules must hold; their numbers refer to the simulator's list of invariants in `invariants`:

I5  No frame arrives twice or loops, even while hosts disagree about the topology. An endpoint is up only if it has
    addresses, all of which were assigned to it.
I9  After faults end, all endpoints reach each other, and a broadcast reaches every other endpoint exactly once.
I11 Hosts with a password send each other no plaintext VXLAN, unless both trust the underlay network.

The checks trace test frames through a model of the datapath (`sim.world.packets`). `invariants` calls this module after
each kernel operation and periodically.
"""

from collections.abc import Iterator

from core.config import Recovered
from core.defaults import ENDPOINT
from core.facts.keys import ATTACHMENT_PREFIX, attachment_key
from core.facts.types import AttachmentRecord, parse
from core.kernel.nat_objects import NatRules
from core.kernel.objects import (
    BroadcastTree,
    EspAssociation,
    EspPolicy,
    KernelObject,
    Op,
    OpResult,
    OverlayFirewall,
    PlaintextPeer,
    Verb,
    VxlanPort,
)
from core.kernel.plan import EXPOSED, attachment_of
from core.replica import Replica
from crdt.store import Joined
from sim.checks.traffic import drops_text
from sim.expected.state import Violation
from sim.scenario import EVERYWHERE
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.ipsec_model import CLEAR
from sim.world.names import netns_of, peer_name
from sim.world.packets import Drop, EndpointId, PacketTrace, Plug

PAIRS_MAX = 200
"""Maximum number of pairs that are tested exhaustively. Beyond it, each endpoint is tested with one per host."""
SAMPLE_MAX = 8
"""Number of hosts that send frames at each snapshot, in round-robin order."""
LOOK_US = 1_000_000
"""Interval between snapshots."""
REPORT_US = (10_000_000, 75_000_000)
"""Deadline for status to report a foreign object: with a notification, and when only a resync can find it."""


class ReachabilityChecks:
    """Sends frames and checks where they are delivered.

    Two rules about kernel objects are also checked as part of I5. An agent removes no object before it has synchronised
    with its peers and knows that the object is unused. If another program's object blocks one of the agent's, the
    agent's status reports that.
    """

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._hosts = simulation.world.hosts
        self._traffic = simulation.world.traffic
        self._grants: dict[tuple[str, str], tuple[str, ...]] = {}
        """By peer and key, the addresses in the attachment record that was saved last."""
        self._snapshots = 0
        self._incarnations: dict[int, int] = {}
        self._blockers: dict[int, dict[tuple[str, ...], tuple[KernelObject, int, bool]]] = {}

    # Checks on each event.

    def started(self, host: Host, recovered: Recovered) -> None:
        """Record the incarnation with which an agent starts, because it may switch to a new one."""
        self._incarnations[host.index] = recovered.origin.incarnation
        self._blockers.pop(host.index, None)

    def saved(self, host: Host, joined: Joined) -> None:
        """Record the addresses that a host has granted.

        The order of the commits decides, because a restore may take a host back to an earlier incarnation.
        """
        for key in joined.removed:
            self._grants.pop((host.config.peer, key), None)
        for fact in joined.changed:
            if fact.key.startswith(ATTACHMENT_PREFIX):
                body = None if fact.body is None else parse(fact.kind, fact.body)
                self._grants[host.config.peer, fact.key] = body.addresses if isinstance(body, AttachmentRecord) else ()

    def operated(self, host: Host, op: Op, _result: OpResult) -> None:
        """Check I5 on the objects that an operation affects. Raises: Violation."""
        item = op.object
        if op.verb is Verb.REMOVE:
            self._check_removal(host, op)
        attachment = attachment_of(item)
        if attachment is not None:
            self._check_configured(host, attachment)
        elif isinstance(item, OverlayFirewall | PlaintextPeer | EspPolicy | EspAssociation | VxlanPort):
            self._check_encrypted(host)
        elif isinstance(item, BroadcastTree):
            for other in self._hosts:
                if other.kernel.tables().number == item.source:
                    self._check_broadcast(other, None)

    def snapshot(self) -> None:
        """Check I5 on all endpoints, and send some frames. Raises: Violation."""
        for host in self._hosts:
            for plug in self._traffic.plugs(host):
                self._check_configured(host, plug.endpoint)
            self._check_reported(host)
            self._check_encrypted(host)
        self._snapshots += 1
        senders = [host for host in self._hosts if host.kernel.tables().plugs]
        for count in range(min(SAMPLE_MAX, len(senders))):
            self._exchange_frames(senders[(self._snapshots * SAMPLE_MAX + count) % len(senders)], senders)

    # Checks in the liveness phase.

    def unreachable(self) -> list[str]:
        """Return the unreachable pairs, with where and why frames are dropped; empty if I9 holds. Raises: Violation."""
        if not self._simulation.scenario.kernels:
            return []
        members = [self._hosts[index] for index in self._simulation.scenario.members()]
        ends = [(host, plug) for host in members for plug in self._traffic.plugs(host)]
        problems: list[str] = []
        for host, plug in [*((host, None) for host in members), *ends]:
            problems.extend(self._broadcast_problems(host, plug, members, ends))
        for (host, plug), (other, target) in _pairs(ends):
            trace = self._check(host, plug, self._traffic.send(host, plug, target.mac))
            if trace.copies != {(other.index, target.endpoint): 1}:
                text = f"{_name(plug)} on {host.name} does not reach {_name(target)} on {other.name}"
                problems.append(f"I9: {text}: {self._drops_text(trace)}")
        return problems

    # Helpers.

    def _exchange_frames(self, host: Host, others: list[Host]) -> None:
        """Send a broadcast from one endpoint, and unicast frames in both directions, like an ARP exchange."""
        plugs = self._traffic.plugs(host)
        if not plugs:
            return
        plug = plugs[self._snapshots % len(plugs)]
        self._check_broadcast(host, plug)
        other = others[(self._snapshots + host.index) % len(others)]
        answering = [candidate for candidate in self._traffic.plugs(other) if candidate.endpoint != plug.endpoint]
        if answering:
            answer = answering[self._snapshots % len(answering)]
            self._check(other, answer, self._traffic.send(other, answer, plug.mac))
            self._check(host, plug, self._traffic.send(host, plug, answer.mac))

    def _check_broadcast(self, host: Host, plug: Plug | None) -> None:
        self._check(host, plug, self._traffic.broadcast(host, plug))

    def _check(self, host: Host, plug: Plug | None, trace: PacketTrace) -> PacketTrace:
        """Check that a frame neither looped, nor was duplicated, nor returned to its sender."""
        sender = f"{_name(plug)} on {host.name}" if plug is not None else host.name
        storms = [drop for drop in trace.drops if drop.why == "storm"]
        if storms:
            raise Violation(f"I5: a frame from {sender} loops: {self._drop_text(storms[0])}")
        visited = [host.index, *(target for _, target in trace.hops)] if self._simulation.former_names else []
        if any(visited.count(index) > 1 and self._hosts[index].config.peer != peer_name(index) for index in visited):
            # While links to a machine's former name are held, it receives broadcasts once per name.
            return trace
        for index, count in trace.arrivals.items():
            if count > 1 or index == host.index:
                where = self._hosts[index].name
                raise Violation(
                    f"I5: a frame from {sender} reached {where} {count} times, via {self._path_text(trace)}"
                )
        for (index, endpoint), count in trace.copies.items():
            where = f"{'/'.join(endpoint)} on {self._hosts[index].name}"
            if count > 1:
                raise Violation(
                    f"I5: a frame from {sender} reached {where} {count} times, via {self._path_text(trace)}"
                )
            if plug is not None and (index, endpoint) == (host.index, plug.endpoint):
                raise Violation(f"I5: a frame from {sender} returned to its sender, via {self._path_text(trace)}")
        return trace

    def _check_configured(self, host: Host, endpoint: EndpointId) -> None:
        """Check that an endpoint is up only with granted addresses, and that an exposed host has its NAT rules."""
        if endpoint == EXPOSED:
            self._check_exposure(host)
            return
        plug = host.kernel.tables().plug_of(endpoint)
        if plug is None or not plug.is_up or endpoint in host.kernel.meddled:
            return
        if (host.index, endpoint[0]) in self._simulation.leftovers or "amnesia" in self._simulation.scenario.allow:
            return
        # A slow kernel may create a pair after Docker has given it up. Only Docker would assign its address.
        if endpoint[0].startswith(ENDPOINT) and netns_of(endpoint[0]) not in host.netns:
            return
        name = f"{'/'.join(endpoint)} on {host.name}"
        addresses = host.kernel.addresses_of(endpoint)
        if not addresses:
            raise Violation(f"I5: {name} is up without an address")
        granted = self._granted(host, endpoint)
        for cidr in addresses:
            if cidr not in granted:
                raise Violation(f"I5: {name} is up with {cidr}, which it was not granted; it was granted {granted}")

    def _check_exposure(self, host: Host) -> None:
        """Check that an exposed host has NAT rules, and only addresses that were granted to it."""
        addresses = host.kernel.exposed()
        if not addresses or EXPOSED in host.kernel.meddled or "amnesia" in self._simulation.scenario.allow:
            return
        if not any(isinstance(item, NatRules) for item in host.kernel.observe()):
            raise Violation(f"I5: {host.name} is exposed on {addresses[0].cidr} without NAT rules")
        granted = self._granted(host, EXPOSED)
        for item in addresses:
            if item.cidr not in granted:
                raise Violation(f"I5: {host.name} is exposed on {item.cidr}, which it was not granted")

    def _check_encrypted(self, host: Host) -> None:
        """Check that a host sends no plaintext VXLAN where encryption is required (I11)."""
        if not host.config.has_password or host.config.accepts_none or not host.kernel.tables().has_port:
            return
        for other in self._hosts:
            address = self._simulation.world.network.address_seen(other.index)
            is_trusted = host.config.trusted == other.config.trusted == EVERYWHERE
            if other is not host and not is_trusted and host.kernel.locks().out(address) == CLEAR:
                raise Violation(f"I11: {host.name} sends unencrypted VXLAN to {other.name}")

    def _granted(self, host: Host, endpoint: EndpointId) -> tuple[str, ...]:
        return self._grants.get((host.config.peer, attachment_key(*endpoint)), ())

    def _check_removal(self, host: Host, op: Op) -> None:
        """Check that an agent removes nothing before it can know whether the object is needed."""
        replica = host.replica
        # Only the agent can tell whether it has caught up. If it believes that too early, I1 or I24 fails.
        if not isinstance(replica, Replica) or replica.mesh.in_sync:
            return
        if replica.facts.me.incarnation == self._incarnations[host.index]:
            raise Violation(f"I5: {host.name} removes {' '.join(op.object.key)} before it is in sync")

    def _check_reported(self, host: Host) -> None:
        """Check that status reports foreign objects that have blocked managed ones for some time."""
        now_us = self._simulation.world.now_us
        replica, foreign = host.replica, host.kernel.foreign
        before = self._blockers.pop(host.index, {})
        if not foreign or host.is_paused or host.netlink.has_faults or not isinstance(replica, Replica):
            return
        seen = self._blockers[host.index] = {}
        for item in foreign:
            previous, since_us, was_mute = before.get(item.key, (item, now_us, False))
            if previous is not item:
                # One foreign object was replaced by another between two snapshots.
                since_us, was_mute = now_us, False
            # The object appeared at some time since the previous snapshot.
            is_notification_lost = host.netlink.is_mute or host.netlink.heard_again_us >= since_us - LOOK_US
            seen[item.key] = (item, since_us, was_mute or is_notification_lost)
            is_late = now_us - since_us >= REPORT_US[seen[item.key][2]]
            if not is_late or item.key not in {wanted.key for wanted in replica.desired()}:
                continue
            name = " ".join(item.key)
            if not any(name in fault.what for fault in replica.describe(host.clock.at(now_us)).kernel):
                raise Violation(f"I5: a foreign object is named {name} on {host.name}, but status does not report it")

    def _broadcast_problems(
        self, host: Host, plug: Plug | None, members: list[Host], ends: list[tuple[Host, Plug]]
    ) -> Iterator[str]:
        """Yield a problem if a broadcast misses a host or an endpoint, or takes unnecessary hops."""
        trace = self._check(host, plug, self._traffic.broadcast(host, plug))
        sender = f"{_name(plug)} on {host.name}" if plug is not None else host.name
        missed = [other.name for other in members if other is not host and other.index not in trace.arrivals]
        missed += [
            f"{_name(other)} on {where.name}"
            for where, other in ends
            if other is not plug and (where.index, other.endpoint) not in trace.copies
        ]
        if missed:
            text = f"a broadcast from {sender} does not reach {', '.join(missed[:3])}"
            yield f"I9: {text}: {self._drops_text(trace)}"
        elif len(trace.hops) != len(trace.arrivals):
            yield f"I9: a broadcast from {sender} is sent to a host that drops it: {self._drops_text(trace)}"

    def _drops_text(self, trace: PacketTrace) -> str:
        return f"{drops_text(self._hosts, trace)} (path: {self._path_text(trace)})"

    def _drop_text(self, drop: Drop) -> str:
        return f"dropped at {self._hosts[drop.host].name}, {drop.why}: {drop.about}"

    def _path_text(self, trace: PacketTrace) -> str:
        hops = [f"{self._hosts[one].name}>{self._hosts[other].name}" for one, other in trace.hops[:12]]
        return " ".join(hops) or "no other host"


End = tuple[Host, Plug]


def _pairs(ends: list[End]) -> Iterator[tuple[End, End]]:
    """Yield ordered pairs of endpoints: all of them or, above `PAIRS_MAX`, one partner per host for each endpoint."""
    count = len(ends)
    by_host: dict[int, list[End]] = {}
    for end in ends:
        by_host.setdefault(end[0].index, []).append(end)
    for number, one in enumerate(ends):
        for others in by_host.values():
            for other in others if count * count <= PAIRS_MAX else (others[number % len(others)],):
                if other is not one:
                    yield one, other


def _name(plug: Plug) -> str:
    return "/".join(plug.endpoint)

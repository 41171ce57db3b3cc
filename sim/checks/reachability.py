"""Checks where frames go: always (I5, I11), and once faults have ended (I9).

I5  After any operation, nothing enters or leaves an endpoint that is not up with addresses that were granted to it. No
    frame arrives twice or circulates for ever, even while hosts disagree. No object is removed before it is certain
    that nobody needs it. What is not ours and stands in the way is reported.
I11 Between hosts with a password nothing leaves by VXLAN in the clear, after any operation, unless both trust.
I9  Every two endpoints reach each other, and a broadcast arrives at each of the others once.

Frames are symbolic (`sim.world.packets`). `invariants` calls this after each kernel operation and at each look.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.config import Recovered
from core.facts.index import FactIndex
from core.facts.keys import attachment_key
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
from crdt.store import Store
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.ipsec_model import CLEAR
from sim.world.packets import Drop, EndpointId, PacketTrace, Plug

PAIRS_MAX = 200
"""At the end, so many pairs are tried; with more endpoints, each with one on every host."""
SAMPLE_MAX = 8
"""Hosts that send something at each look; others have their turn at the next."""
LOOK_US = 1_000_000
"""Between two looks."""
REPORT_US = (10_000_000, 75_000_000)
"""After so long status names what is in the way: where there is news of it, and where only the sweep finds it."""


class ReachabilityChecks:
    """Sends frames and looks where they come out."""

    def __init__(self, simulation: Simulation, store: Store, facts: FactIndex) -> None:
        """`store` and `facts` hold what everybody has on disk about themselves."""
        self._simulation = simulation
        self._hosts = simulation.world.hosts
        self._traffic = simulation.world.traffic
        self._store, self._facts = store, facts
        self._looks = 0
        self._lives: dict[int, int] = {}
        self._in_the_way: dict[int, dict[tuple[str, ...], tuple[KernelObject, int, bool]]] = {}

    # While things happen.

    def started(self, host: Host, recovered: Recovered) -> None:
        """Note under which name a life begins: it may be reborn under another."""
        self._lives[host.index] = recovered.origin.incarnation
        self._in_the_way.pop(host.index, None)

    def operated(self, host: Host, op: Op, _result: OpResult) -> None:
        """Check I5 on what an operation has touched. Raises: Violation."""
        item = op.object
        if op.verb is Verb.REMOVE:
            self._check_needless(host, op)
        place = attachment_of(item)
        if place is not None:
            self._check_closed(host, place)
        elif isinstance(item, OverlayFirewall | PlaintextPeer | EspPolicy | EspAssociation | VxlanPort):
            self._check_sealed(host)
        elif isinstance(item, BroadcastTree):
            for other in self._hosts:
                if other.kernel.tables().number == item.source:
                    self._check_broadcast(other, None)

    def snapshot(self) -> None:
        """Check I5 on all endpoints, and send some frames. Raises: Violation."""
        for host in self._hosts:
            for plug in self._traffic.plugs(host):
                self._check_closed(host, plug.endpoint)
            self._check_reported(host)
            self._check_sealed(host)
        self._looks += 1
        senders = [host for host in self._hosts if host.kernel.tables().plugs]
        for count in range(min(SAMPLE_MAX, len(senders))):
            self._try(senders[(self._looks * SAMPLE_MAX + count) % len(senders)], senders)

    # At the end.

    def unreachable(self) -> list[str]:
        """Say who does not reach whom, where frames end and why; empty when I9 holds. Raises: Violation."""
        if not self._simulation.scenario.kernels:
            return []
        members = [self._hosts[index] for index in self._simulation.scenario.members()]
        ends = [(host, plug) for host in members for plug in self._traffic.plugs(host)]
        problems: list[str] = []
        for host, plug in [*((host, None) for host in members), *ends]:
            problems.extend(self._unheard(host, plug, members, ends))
        for (host, plug), (other, target) in _pairs(ends):
            journey = self._check(host, plug, self._traffic.send(host, plug, target.mac))
            if journey.copies != {(other.index, target.endpoint): 1}:
                text = f"{_name(plug)} on {host.name} does not reach {_name(target)} on {other.name}"
                problems.append(f"I9: {text}: {self._ends(journey)}")
        return problems

    # Helpers.

    def _try(self, host: Host, others: list[Host]) -> None:
        """Let an endpoint ask everybody for somebody, and somebody answer."""
        plugs = self._traffic.plugs(host)
        if not plugs:
            return
        plug = plugs[self._looks % len(plugs)]
        self._check_broadcast(host, plug)
        other = others[(self._looks + host.index) % len(others)]
        answering = [found for found in self._traffic.plugs(other) if found.endpoint != plug.endpoint]
        if answering:
            answer = answering[self._looks % len(answering)]
            self._check(other, answer, self._traffic.send(other, answer, plug.mac))
            self._check(host, plug, self._traffic.send(host, plug, answer.mac))

    def _check_broadcast(self, host: Host, plug: Plug | None) -> None:
        self._check(host, plug, self._traffic.broadcast(host, plug))

    def _check(self, host: Host, plug: Plug | None, journey: PacketTrace) -> PacketTrace:
        """Check that nothing of a journey came twice or went in circles, and who it came to."""
        sender = f"{_name(plug)} on {host.name}" if plug is not None else host.name
        storms = [drop for drop in journey.drops if drop.why == "storm"]
        if storms:
            raise Violation(f"I5: a frame from {sender} loops: {self._drop_text(storms[0])}")
        if self._simulation.former_names:
            # While links to a machine's former name are held, it gets broadcasts once for each name.
            return journey
        for index, count in journey.arrivals.items():
            if count > 1 or index == host.index:
                where = self._hosts[index].name
                raise Violation(f"I5: a frame from {sender} reached {where} {count} times, via {self._way(journey)}")
        for (index, endpoint), count in journey.copies.items():
            where = f"{'/'.join(endpoint)} on {self._hosts[index].name}"
            if count > 1:
                raise Violation(f"I5: a frame from {sender} reached {where} {count} times, via {self._way(journey)}")
            if plug is not None and (index, endpoint) == (host.index, plug.endpoint):
                raise Violation(f"I5: a frame from {sender} returned to its sender, via {self._way(journey)}")
        return journey

    def _check_closed(self, host: Host, endpoint: EndpointId) -> None:
        """Check that an endpoint that carries frames may do so, and a host that is exposed has its rules."""
        if endpoint == EXPOSED:
            self._check_edge(host)
            return
        plug = host.kernel.tables().plug_of(endpoint)
        if plug is None or not plug.is_up or endpoint in host.kernel.meddled:
            return
        if (host.index, endpoint[0]) in self._simulation.leftovers or "amnesia" in self._simulation.scenario.allow:
            return
        name = f"{'/'.join(endpoint)} on {host.name}"
        addresses = host.kernel.addresses_of(endpoint)
        if not addresses:
            raise Violation(f"I5: {name} is up without an address")
        granted = self._granted(host, endpoint)
        for cidr in addresses:
            if cidr not in granted:
                raise Violation(f"I5: {name} is up with {cidr}, which it was not granted; it was granted {granted}")

    def _check_edge(self, host: Host) -> None:
        """Check that an exposed host has rules, and only addresses that it was granted."""
        addresses = host.kernel.exposed()
        if not addresses or EXPOSED in host.kernel.meddled or "amnesia" in self._simulation.scenario.allow:
            return
        if not any(isinstance(item, NatRules) for item in host.kernel.observe()):
            raise Violation(f"I5: {host.name} is exposed on {addresses[0].cidr} without NAT rules")
        granted = self._granted(host, EXPOSED)
        for item in addresses:
            if item.cidr not in granted:
                raise Violation(f"I5: {host.name} is exposed on {item.cidr}, which it was not granted")

    def _check_sealed(self, host: Host) -> None:
        """Check that nothing leaves a host by VXLAN in the clear that must be encrypted (I11)."""
        if not host.config.has_password or host.config.accepts_none or not host.kernel.tables().has_port:
            return
        for other in self._hosts:
            address = self._simulation.world.tunnels.seen(other.index)
            is_trusted = host.config.trusted and other.config.trusted
            if other is not host and not is_trusted and host.kernel.locks().out(address) == CLEAR:
                raise Violation(f"I11: {host.name} sends unencrypted VXLAN to {other.name}")

    def _granted(self, host: Host, endpoint: EndpointId) -> tuple[str, ...]:
        """Return the addresses that an attachment has on disk, if need be in the words of a previous incarnation."""
        key = attachment_key(*endpoint)
        record = self._facts.get(host.config.peer, key, AttachmentRecord)
        if record is not None:
            return record.addresses
        lives = [origin for origin in self._store.origins() if origin.peer == host.config.peer]
        for origin in sorted(lives, key=lambda origin: -origin.incarnation):
            stream = self._store.stream(origin)
            fact = None if stream is None else stream.get(key)
            if fact is not None:
                body = None if fact.body is None else parse(fact.kind, fact.body)
                return body.addresses if isinstance(body, AttachmentRecord) else ()
        return ()

    def _check_needless(self, host: Host, op: Op) -> None:
        """Check that nothing is removed by a life that cannot know yet whether it is needed."""
        replica = host.replica
        if not isinstance(replica, Replica) or replica.mesh.in_sync:
            return
        if replica.facts.me.incarnation == self._lives[host.index]:
            raise Violation(f"I5: {host.name} removes {' '.join(op.object.key)} before it is in sync")

    def _check_reported(self, host: Host) -> None:
        """Check that status names what has been in the way for some time."""
        now_us = self._simulation.world.now_us
        replica, foreign = host.replica, host.kernel.foreign
        before = self._in_the_way.pop(host.index, {})
        if not foreign or host.is_paused or host.netlink.has_faults or not isinstance(replica, Replica):
            return
        seen = self._in_the_way[host.index] = {}
        for item in foreign:
            found, since_us, was_mute = before.get(item.key, (item, now_us, False))
            if found is not item:
                # The one before it has gone, and this one come, between two looks.
                since_us, was_mute = now_us, False
            # It came at some time since the look before.
            is_news_lost = host.netlink.is_mute or host.netlink.heard_again_us >= since_us - LOOK_US
            seen[item.key] = (item, since_us, was_mute or is_news_lost)
            is_late = now_us - since_us >= REPORT_US[seen[item.key][2]]
            if not is_late or item.key not in {wanted.key for wanted in replica.desired()}:
                continue
            name = " ".join(item.key)
            if not any(name in fault.what for fault in replica.describe(host.clock.at(now_us)).kernel):
                raise Violation(f"I5: a foreign object is named {name} on {host.name}, but status does not report it")

    def _unheard(
        self, host: Host, plug: Plug | None, members: list[Host], ends: list[tuple[Host, Plug]]
    ) -> Iterator[str]:
        """Yield where a frame to everybody has not come."""
        journey = self._check(host, plug, self._traffic.broadcast(host, plug))
        sender = f"{_name(plug)} on {host.name}" if plug is not None else host.name
        missed = [other.name for other in members if other is not host and other.index not in journey.arrivals]
        missed += [
            f"{_name(other)} on {where.name}"
            for where, other in ends
            if other is not plug and (where.index, other.endpoint) not in journey.copies
        ]
        if missed:
            text = f"a broadcast from {sender} does not reach {', '.join(missed[:3])}"
            yield f"I9: {text}: {self._ends(journey)}"
        elif len(journey.hops) != len(journey.arrivals):
            yield f"I9: a broadcast from {sender} is sent to a host that drops it: {self._ends(journey)}"

    def _ends(self, journey: PacketTrace) -> str:
        drops = "; ".join(self._drop_text(drop) for drop in journey.drops[:3]) or "not delivered"
        return f"{drops} (path: {self._way(journey)})"

    def _drop_text(self, drop: Drop) -> str:
        return f"dropped at {self._hosts[drop.host].name}, {drop.why}: {drop.about}"

    def _way(self, journey: PacketTrace) -> str:
        hops = [f"{self._hosts[one].name}>{self._hosts[other].name}" for one, other in journey.hops[:12]]
        return " ".join(hops) or "no other host"


End = tuple[Host, Plug]


def _pairs(ends: list[End]) -> Iterator[tuple[End, End]]:
    """Yield pairs of endpoints, in both directions: all, or if those are many, each with one on every host."""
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

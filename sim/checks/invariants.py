"""The invariants of every run: safety properties that always hold, and liveness properties that hold after faults end.

I1  A host never reuses a sequence number, and hosts relay facts unchanged even if they cannot parse them. No fact is
    sent before it is on disk.
I2  No address is allocated to two containers, or configured on two interfaces. If that was unavoidable, because a live
    host was declared dead or allocates from another ring, every host reports the conflict.
I3  The ranges of a ring cover its universe, and each host allocates only from its own. There is one ring, or all hosts
    report that they were launched with different settings.
I4  Hosts with equal digests hold equal facts, and compute equal views and equal desired kernel state.
I5  No frame passes an unconfigured interface, arrives twice or loops.
I6  DNS servers resolve the records of reachable hosts, and nothing else.
I7  No queue grows beyond its limit.
I8  After faults end, all hosts hold the same facts, kernels are in the desired state, all requests have a response, and
    no acknowledged change is lost.
I9  After faults end, all containers reach each other.
I11 Hosts with a password send no unencrypted VXLAN to each other, unless both trust the network.
I12 An address that was assigned manually on several hosts ends up on exactly one.
I13 After faults end, services forward to their endpoints.
I14 An address that moves to another container becomes reachable there.
I15 The addresses of an existing Kubernetes node are never taken over.
I16 After faults end, all hosts know the labels of all running pods, and of no terminated pods.
I17 No kernel forwards traffic that the policies known to its host deny.
I18 After faults end, the links of a sparse graph are stable: both ends report each link, and at least one needs it.
I19 Vanished ephemeral hosts are removed, and no others are. A partitioned one stops allocating first.
I20 A reinstalled first host yields to the older ring, and only its own containers change address.

Reports quote these definitions. I5, I9 and I11 are checked in `reachability`, I6 in `dns`, I12 in `addresses`, I13 in
`services`, I14 in `mobility`, I15 and I16 in `cluster`, I17 in `policies`, I18 in `links`, I19 in `ephemeral`, I20 in
`reinstalls`, and the others here, in `rings` and in `replicas`.

`sim.run` creates one `Checks` per run. The world reports every event to it, and it raises `Violation`.
"""

from __future__ import annotations

from collections.abc import Sequence

from core.config import Recovered
from core.effects import Answer, Effect, Persist
from core.events import Event
from core.facts.index import FactIndex
from core.facts.keys import RETIRED_PREFIX
from core.ipam.obstacles import Obstacle
from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import Endpoint, EndpointAddress, KernelObject, Op, OpResult, Verb
from core.kernel.plan import EXPOSED
from core.protocol.messages import Deltas, Have, Message
from core.replica import Replica
from core.types import address_of
from crdt.fact import Delta, Fact, Origin
from crdt.store import Joined, Store
from sim.checks import reinstalls
from sim.checks import services as serving
from sim.checks.addresses import ForeignAddressChecks, leaked_addresses, misplaced_addresses, users_in_conflict
from sim.checks.allowed_duplicates import AllowedDuplicates
from sim.checks.cluster import ClusterChecks
from sim.checks.dns import NameChecks
from sim.checks.ephemeral import EphemeralChecks
from sim.checks.links import LinkChecks
from sim.checks.mobility import MobilityChecks
from sim.checks.policies import PolicyChecks
from sim.checks.reachability import ReachabilityChecks
from sim.checks.replicas import RelayedFacts, contradiction, exceeded_limit, view_difference
from sim.checks.rings import RingChecks
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host, is_managed

REPAIR_US = 80_000_000
"""A sweep finds what nobody has told, and one retry may have to be waited for."""


EXCUSES = (Obstacle.UNREACHABLE, Obstacle.ELSEWHERE, Obstacle.NO_RING, Obstacle.DISAGREED)
"""What users may wait for when not all hosts come back, or not all share one range.

`DISAGREED` is `NO_RING` with an alarm: too few hosts have this host's range to form a quorum."""


class Checks:
    """Looks on, and raises `Violation`."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._expected = simulation.expected
        self._said: dict[tuple[Origin, int], Fact] = {}
        # An observer who knows all: every fact from the moment at which its writer had it on disk.
        self._store, self._facts = Store(), FactIndex(Origin("", 0))
        self._rings = RingChecks(simulation, self._facts)
        self._reachability = ReachabilityChecks(simulation, self._store, self._facts)
        self._differs: dict[int, tuple[dict[tuple[str, ...], KernelObject], int]] = {}
        self._relayed = RelayedFacts()
        self._strangers = ForeignAddressChecks()
        self._mobility = MobilityChecks(simulation)
        self._links = LinkChecks(simulation, self._facts)
        self._names = NameChecks(simulation)
        self._cluster = ClusterChecks(simulation, self._store, self._facts)
        self._policies = PolicyChecks(simulation)
        self._ephemeral = EphemeralChecks(simulation)
        self._duplicates = AllowedDuplicates(simulation.world, simulation.expected, self._facts)

    # While things happen.

    def sent(self, host: Host, message: Message) -> None:
        """Check I1 on everything that leaves a host."""
        if isinstance(message, Have):
            for origin, seq in message.heads:
                self._check_durable(host, origin, seq)
        elif isinstance(message, Deltas):
            for delta in message.deltas:
                self._check_durable(host, delta.origin, delta.head.seq)
                for fact in delta.facts:
                    before = self._said.setdefault((delta.origin, fact.seq), fact)
                    if before is not fact and before != fact:
                        raise Violation(f"I1: sequence number {fact.seq} of {delta.origin} is both {before} and {fact}")

    def persisted(self, host: Host, effect: Persist) -> None:
        """Let the observer know what is durable now, and who was called dead."""
        self._ephemeral.persisted(host, effect.deltas)
        self._observe(host, effect.deltas)

    def answered(self, host: Host, answer: Answer) -> None:
        """Check I2 on what was promised, and I3 on who promised it."""
        is_unaware = self._duplicates.is_unaware(host)
        addresses = self._simulation.answered(host, answer, is_unaware=is_unaware)
        view = self._rings.of(host)
        for text in addresses:
            owner = None if view is None else view.owner_at(address_of(text))
            if is_managed(host, text) and owner != host.config.peer and text not in self._expected.allowed_duplicates:
                raise Violation(f"I3: {host.name} allocated {text}, which belongs to {owner}")

    def operated(self, host: Host, op: Op, result: OpResult) -> None:
        """Check I2 on the interfaces themselves, and I5."""
        self._reachability.operated(host, op, result)
        self._policies.operated(host, op, result)
        item = op.object
        if not isinstance(item, EndpointAddress | BridgeAddress) or op.verb is Verb.REMOVE:
            return
        user = _user(item)
        ip = _ip(item)
        if isinstance(item, EndpointAddress) and not is_managed(host, ip):
            return
        if self._duplicates.is_unaware(host):
            self._expected.allowed_duplicates[ip] = None
        if ip in self._expected.allowed_duplicates:
            return
        for other in self._world.hosts:
            for found in other.kernel.using(ip):
                if (other.index, _user(found)) == (host.index, user):
                    continue
                if self._rings.are_in_different_rings(host, other, _user(found), ip):
                    continue
                places = f"{user} at {host.name} and {_user(found)} at {other.name}"
                raise Violation(f"I2: {item.cidr} is on {places}")

    def crashed(self, host: Host) -> None:
        """Forget what nobody relies on any more."""
        self._simulation.crashed(host)
        self._names.crashed(host)

    def started(self, host: Host, recovered: Recovered) -> None:
        """Let the observer know what is durable though nobody was told: a commit may survive the crash it ran into."""
        self._observe(host, recovered.streams)
        self._reachability.started(host, recovered)

    def applied(self, host: Host, event: Event, effects: Sequence[Effect]) -> None:
        """Remember where it gives from, and what in ignorance; all else is looked at when it is carried out."""
        self._strangers.applied(host, self._facts, effects, self._world.now_us)
        self._rings.applied(host)
        self._policies.applied(host)
        self._duplicates.note_decisions(host, effects)
        if reinstalls.is_isolated_after_reinstall(self._simulation, host):
            self._duplicates.note_isolated_founder(host)

    def stepped(self, host: Host) -> None:
        """Remember whom it reaches; `snapshot` looks at whole stores."""
        self._names.stepped(host)

    # Now and then.

    def snapshot(self) -> None:
        """Check I3 to I7 on everything there is."""
        self._rings.check()
        self._reachability.snapshot()
        self._mobility.snapshot()
        self._names.snapshot()
        self._cluster.snapshot()
        self._ephemeral.snapshot()
        self._policies.snapshot()
        by_root: dict[int, tuple[Host, Replica]] = {}
        for host in self._world.hosts:
            replica = host.replica
            if not isinstance(replica, Replica):
                continue
            grown = exceeded_limit(host, replica, len(self._expected.users[host.index]), len(self._world.hosts))
            # What waits while an agent stands still waits in its kernel.
            if grown and not host.is_paused:
                raise Violation(f"I7: on {host.name}, {grown}")
            lie = contradiction(replica)
            if lie and "lying-fsync" not in self._simulation.scenario.allow:
                raise Violation(f"I4: {host.name} {lie}")
            first_host, first = by_root.setdefault(replica.store.digest.root, (host, replica))
            if replica is not first and replica.store != first.store:
                raise Violation(f"I4: {host.name} and {first_host.name} have equal digests and different facts")

    # At the end.

    def unfinished(self) -> list[str]:
        """Say what keeps the cluster from having converged: host, key, reason; empty when I8 and I9 hold."""
        members = [self._world.hosts[index] for index in self._simulation.scenario.members()]
        replicas = [(host, host.replica) for host in members if isinstance(host.replica, Replica)]
        problems = [f"{host.name} is down" for host in members if host.replica is None]
        if len({replica.store.digest.root: None for _, replica in replicas}) > 1:
            problems.append(_difference(replicas))
        disagrees = view_difference(replicas)
        if disagrees:
            problems.append(disagrees)
        for host, replica in replicas:
            want = {item.key: item for item in replica.desired()}
            have = {item.key: item for item in host.kernel.observe()}
            if want != have:
                missing = [" ".join(key) for key in want if have.get(key) != want[key]]
                extra = [" ".join(key) for key in have if key not in want]
                problems.append(f"kernel of {host.name}: missing {missing[:3]}, unexpected {extra[:3]}")
                self._check_repaired(host, want, problems[-1])
            else:
                self._differs.pop(host.index, None)
            excused = {**self._excused(host, replica), **users_in_conflict(replica, host.clock.at(self._world.now_us))}
            for request, pending in self._expected.pending[host.index].items():
                if pending.user not in excused:
                    problems.append(f"{host.name} has not answered request {request}: {pending}")
            lost = [other.name for other, _ in replicas if other is not host and not _reaches(replica, other)]
            if lost:
                problems.append(f"{host.name} does not reach {', '.join(lost)}")
            ghosts = [
                other.name
                for other in self._world.hosts
                if other.is_powered_off and not other.is_copy and _reaches(replica, other)
            ]
            if ghosts:
                problems.append(f"{host.name} has routes to {', '.join(ghosts)}, which lost power")
            problems.extend(self._rings.unacknowledged_donations(host))
            problems.extend(leaked_addresses(self._simulation, host, replica))
        problems.extend(self._links.unfinished(replicas))
        problems.extend(self._names.unfinished(replicas))
        problems.extend(self._cluster.unfinished(replicas))
        problems.extend(self._ephemeral.unfinished(replicas))
        problems.extend(reinstalls.unfinished(self._simulation, replicas))
        problems.extend(self._policies.unfinished(replicas))
        problems.extend(serving.unfinished(self._simulation, replicas))
        problems.extend(misplaced_addresses(members, self._expected))
        return problems or self._reachability.unreachable()

    def promises(self) -> None:
        """Check that what was promised to those who are still there is still theirs, and that double use is shown.

        Raises: Violation.
        """
        self._check_relayed()
        reinstalls.check_ring_yielded(self._simulation)
        for index in self._simulation.scenario.members():
            host = self._world.hosts[index]
            replica = host.replica
            assert isinstance(replica, Replica), "all members are up at the end"
            for user in self._expected.users[host.index].values():
                held = {str(cidr).split("/")[0]: None for cidr in replica.allocator.held(user.name)}
                lost = [text for text in user.addresses if text not in held and is_managed(host, text)]
                if lost:
                    raise Violation(
                        f"I8: {user.name} on {host.name} was allocated {lost}, but the allocator has no lease"
                    )
                is_up = any(
                    isinstance(item, Endpoint) and item.container == user.name for item in host.kernel.observe()
                )
                if user.is_attached and any(is_managed(host, text) for text in user.addresses) and not is_up:
                    raise Violation(f"I8: {user.name} on {host.name} was attached, but has no interface")
                carried = {_ip(item): None for item in host.kernel.exposed()}
                hidden = [text for text in user.addresses if text not in carried]
                if user.name == EXPOSED[0] and hidden:
                    raise Violation(f"I8: {host.name} was exposed on {hidden}, but no longer is")
            self._check_shown(host, replica)
            untold = self._rings.unreported_ring(host)
            if untold:
                raise Violation(f"I3: {untold}, but {host.name} does not report it")

    # Helpers.

    def _observe(self, host: Host, deltas: tuple[Delta, ...]) -> None:
        """Join what a host says of itself, but for copies: under their names others speak."""
        if host.is_copy:
            return
        reinstalls.note_renumbering(self._simulation, host, deltas)
        for delta in deltas:
            if delta.origin.peer != host.config.peer:
                continue
            self._relayed.observe(host, delta)
            result = self._store.join(delta)
            if isinstance(result, Joined):
                self._facts.absorb(delta.origin, result.changed, result.removed)
                if any(fact.key.startswith(RETIRED_PREFIX) for fact in delta.facts):
                    self._duplicates.note_removals()

    def _check_durable(self, host: Host, origin: Origin, seq: int) -> None:
        if host.replica is None or origin != host.replica.facts.me:
            return
        head = host.disk.head(origin)
        if seq > (0 if head is None else head.seq):
            raise Violation(f"I1: {host.name} sent its sequence number {seq}, which is not on its disk")

    def _check_repaired(self, host: Host, want: dict[tuple[str, ...], KernelObject], problem: str) -> None:
        """Check that a kernel does not differ for long from what has been wanted of it all the time."""
        now_us = self._world.now_us
        wanted, since_us = self._differs.setdefault(host.index, (want, now_us))
        if wanted != want:
            self._differs[host.index] = (want, now_us)
        elif now_us - since_us > REPAIR_US:
            raise Violation(f"I8: {problem} for {REPAIR_US // 1_000_000} s")

    def _check_relayed(self) -> None:
        """Check that everybody holds untouched what it does not understand."""
        if any(name in self._simulation.scenario.allow for name in ("amnesia", "lying-fsync")):
            return
        members = [self._world.hosts[index] for index in self._simulation.scenario.members()]
        loss = self._relayed.loss([(host, host.replica) for host in members if isinstance(host.replica, Replica)])
        if loss:
            raise Violation(f"I1: {loss}")

    def _check_shown(self, host: Host, replica: Replica) -> None:
        """Check that every address in double use is a conflict in the status of a host."""
        status = replica.describe(host.clock.at(self._world.now_us)).ipam
        for address, holders in self._expected.shared.items():
            if not all(self._world.hosts[holder.host].replica is not None for holder in holders):
                continue
            one = address_of(address)
            if status is not None and (one, one + 1) not in status.disputed:
                raise Violation(f"I2: {address} is in use twice ({holders}), but {host.name} does not report it")

    def _excused(self, host: Host, replica: Replica) -> dict[str, None]:
        """Return the users that wait for others who stay away, or are elsewhere, if their host says so."""
        scenario = self._simulation.scenario
        if len(scenario.members()) == len(self._world.hosts) and "two-rings" not in scenario.allow:
            return {}
        status = replica.describe(host.clock.at(self._world.now_us)).ipam
        if status is None:
            return {}
        is_halted = status.is_removing
        return {wait.ident: None for wait in status.pending if is_halted or wait.obstacle in EXCUSES}


def _difference(replicas: list[tuple[Host, Replica]]) -> str:
    """Name the first stream in which stores differ, and who holds how much of it."""
    origins = sorted({origin: None for _, replica in replicas for origin in replica.store.origins()})
    for origin in origins:
        heads = [(host.name, replica.store.head(origin)) for host, replica in replicas]
        if any(head != heads[0][1] for _, head in heads):
            held = ", ".join(f"{name} holds {0 if head is None else head.seq}" for name, head in heads)
            return f"stores differ in stream {origin.peer}#{origin.incarnation}: {held}"
    return "stores differ"


def _reaches(replica: Replica, other: Host) -> bool:
    return other.config.peer in replica.mesh.next_hops


def _ip(item: EndpointAddress | BridgeAddress) -> str:
    return item.cidr.partition("/")[0]


def _user(item: EndpointAddress | BridgeAddress) -> str:
    """Return who has an address: a container, or the host itself."""
    return EXPOSED[0] if isinstance(item, BridgeAddress) else item.container

"""Checks the simulator's invariant I27: containers start, also during faults.

A host restarts a container that has run there, and starts a new one while it has a free address of its own in that
network. It must not refuse, and must respond within `LIMIT_US`. The exceptions follow from the scenario's steps and
from what is on the disks, never from the response:

- The host is impaired: its agent is paused, or its disk or kernel fails.
- It has no free address or subnet, or no slot yet. Before the first fault, it gets a slot on demand or early.
- It is ephemeral, and its lease may have expired: it was cut off from a permanent host, or a host that is removing it
  cannot report the result. It must still restart a container that has only just stopped.
- It is recovering: it has not caught up with a peer since it lost its journal, or since it started and connected.
- It is leaving: it was removed, reset or shut down, or may be locked out.

Which addresses a host owns and has leased is read from facts, because any division of the range is valid. I3 checks
that no part lacks an owner, and I8 that no lease outlives its container.
"""

from dataclasses import dataclass

from core.facts.index import FactIndex
from core.facts.keys import read_address_key, read_attachment_key, retired_key
from core.facts.stream_positions import last_position
from core.facts.types import AddressRecord, AttachmentRecord, RetiredRecord, TakeoverRecord
from core.ipam.address_range import Universe, hosts_of
from core.ipam.slots import BLOCK_SIZE, HOLDER, SLOT_SIZE, SLOTS_MAX, slot_block
from core.kernel.plan import EXPOSED
from core.networks.claims import SUBNET_SIZE, overlaps
from core.replica import Replica
from core.types import Address, PeerName, Subnet, cidr_of, subnet_of
from sim import actions
from sim.action import Action, ActionCategory
from sim.checks.rings import RingChecks, ring_of
from sim.expected.state import Pending, User, Violation
from sim.simulation import Simulation
from sim.world.host import Host

LIMIT_US = 15_000_000
"""The Docker plugin waits for 20 s."""
LOOK_US = 1_000_000
"""Interval between snapshots."""
REPAIR_US = 80_000_000
"""Time for a periodic resync to find a change of the kernel without a notification, plus one retry."""
RENEWED_US = 60_000_000
"""An ephemeral host has a lease once it has been connected to all permanent hosts for this long."""
EARLY_HOSTS_MAX, EARLY_PREFIX_MAX, EARLY_SNAPSHOTS = 8, 16, LIMIT_US // LOOK_US
"""Where a host with the plugin leases its first slot unasked, and how long that may take."""
JOINED_MAX = 128
"""Named networks in which one host can have an address."""
STARTS = ("attach", "take", "create-endpoint", "join-network")
"""The kinds of request that precede a container's start."""


@dataclass(slots=True)
class _History:
    """What has happened to a host since its journal was created or restored."""

    has_recovered: bool
    impaired_until_us: int = -1
    caught_up_life: int = 0
    apart_us: int = 0
    """When it last lacked a working connection to a permanent host, or waited for its remover."""
    has_slot: bool = False


def spans_of(universe: Universe, subnet: str) -> list[tuple[int, int] | None]:
    """Return where a request needs an address: in its subnet, or else in each part. None is outside the range."""
    return [universe.clip(cidr_of(subnet).subnet)] if subnet else [hosts_of(part) for part in universe.parts]


def is_removed(replica: Replica, peer: PeerName) -> bool:
    """Return whether a replica knows of a peer's removal, and of nothing that the peer has written since."""
    position = last_position(replica.facts, replica.store, peer)
    removals = (record for _, key, record in replica.facts.all(RetiredRecord) if key == retired_key(peer))
    return any(position <= (record.incarnation, record.seq) for record in removals)


class AvailabilityChecks:
    """Decides which requests must succeed."""

    def __init__(self, simulation: Simulation, facts: FactIndex, rings: RingChecks) -> None:
        """`facts` are those of the global observer."""
        self._simulation = simulation
        self._world = simulation.world
        self._facts = facts
        self._rings = rings
        self._histories = {host.disk.lifetime: _History(has_recovered=True) for host in self._world.hosts}
        self._due_us: dict[tuple[int, Pending], int] = {}
        self._snapshot_us = 0
        self._calm_snapshots = 0
        """How often all hosts were in agreement before the first fault."""

    def applied(self, host: Host) -> None:
        """Record whether a host is impaired."""
        has_kernel_fault = host.netlink.has_faults or host.kernel.foreign
        if has_kernel_fault or host.is_paused or host.disk.is_failing:
            history, until_us = self._history(host), self._world.now_us + (REPAIR_US if has_kernel_fault else LIMIT_US)
            history.impaired_until_us = max(history.impaired_until_us, until_us)

    def refused(self, host: Host, pending: Pending, why: str) -> None:
        """Check that a refusal has a reason. Raises: Violation."""
        # A request that has waited for a good reason may time out just as that reason ends.
        since_us = self._due_us.get((host.index, pending), self._snapshot_us + LIMIT_US) - LIMIT_US
        if since_us <= pending.asked_us + LOOK_US and self._must_succeed(host, pending):
            raise Violation(f"I27: {host.name} has an address for {pending.user}, but refused it: {why}")

    def snapshot(self) -> None:
        """Check that no request waits for long without a reason. Raises: Violation."""
        before, self._due_us, now_us = self._due_us, {}, self._world.now_us
        self._snapshot_us = now_us
        self._calm_snapshots += self._is_undisturbed() and self._simulation.is_in_agreement()
        for host in self._world.hosts:
            self._record(host)
            for pending in self._simulation.expected.pending[host.index].values():
                if self._must_succeed(host, pending):
                    due_us = self._due_us[host.index, pending] = before.get((host.index, pending), now_us + LIMIT_US)
                    if now_us >= due_us:
                        waited = f"has not responded for {LIMIT_US // 1_000_000} s"
                        raise Violation(f"I27: {host.name} has an address for {pending.user}, but {waited}")

    def may_allocate(self, host: Host) -> bool:
        """Return whether none of the exceptions applies to a running host, apart from a lack of addresses."""
        if self._is_impaired(host) or self.is_recovering(host) or self.is_leaving(host):
            return False
        return not host.config.ephemeral_ms or self._has_lease(host)

    def has_spare_address(self, host: Host) -> bool:
        """Return whether a running host may allocate, and owns more free addresses than it has requests."""
        universe, requests = host.config.universe, len(self._simulation.expected.pending[host.index])
        if universe is None or not self.may_allocate(host):
            return False
        return all(self.free_count(host, hosts_of(part), host) > requests for part in universe.parts)

    def has_room_for_host(self, host: Host, network: str) -> bool:
        """Return whether a running host must be able to allocate an address for itself in a named network."""
        if host.config.universe is None or not self.may_allocate(host) or self.is_being_exposed(host):
            return False
        is_below_limit = len(host.kernel.exposed()) < JOINED_MAX
        return is_below_limit and self._has_subnet(host, network) and self._has_room_in_slots(host, network, spare=1)

    def is_being_exposed(self, host: Host) -> bool:
        """Return whether `weave expose` or `weave hide` is pending. A host changes its addresses one at a time."""
        return self._simulation.expected.is_busy(host.index, EXPOSED[0])

    def free_count(self, owner: Host, span: tuple[int, int], user: Host) -> int:
        """Return how many addresses in `[lo, hi)` a running host owns that have no lease, and that `user` could use."""
        used = {lease.address for _, _, lease in self._known(owner).all(AddressRecord)}.union(user.kernel.strangers)
        return sum(hi - lo - sum(lo <= address < hi for address in used) for lo, hi in self._owned(owner, *span))

    def _history(self, host: Host) -> _History:
        return self._histories.setdefault(host.disk.lifetime, _History(has_recovered=False))

    def _record(self, host: Host) -> None:
        history, hosts = self._history(host), self._world.hosts
        if host.replica is None or (host.config.ephemeral_ms and not self._can_renew_lease(host)):
            history.apart_us = self._world.now_us
        if host.replica is None:
            return
        self.applied(host)
        peers = (hosts[connection.beyond(end).host].replica for connection, end in host.links.values())
        if history.caught_up_life != host.life and any(it and it.store == host.replica.store for it in peers):
            history.has_recovered, history.caught_up_life = True, host.life
        users = self._simulation.expected.users[host.index].values()
        history.has_slot = (
            history.has_slot or any(user.network and user.addresses for user in users) or self._had_time_to_lease(host)
        )

    def _had_time_to_lease(self, host: Host) -> bool:
        config = host.config
        is_large = config.universe is not None and config.universe.parts[0].prefix <= EARLY_PREFIX_MAX
        is_eligible = config.has_plugin and is_large and config.seed.mode != "observer"
        is_due = is_eligible and len(self._world.hosts) <= EARLY_HOSTS_MAX and self._calm_snapshots >= EARLY_SNAPSHOTS
        return is_due and self._is_undisturbed()

    def _must_succeed(self, host: Host, pending: Pending) -> bool:
        user, universe = self._simulation.expected.users[host.index].get(pending.user), host.config.universe
        if user is None or universe is None or pending.kind not in STARTS or not (user.endpoint or user.is_attached):
            return False
        if self._is_impaired(host) or self.is_recovering(host) or self.is_leaving(host):
            return False
        if pending.kind == "create-endpoint":
            return True
        if host.config.ephemeral_ms and not self._has_lease(host) and not self._is_prompt_restart(host, user, pending):
            return False
        if user.network:
            return self._has_subnet(host, user.network) and self._has_room_in_slots(host, user.network)
        return all(span is not None and self._has_room(host, span) for span in spans_of(universe, pending.subnet))

    # The exceptions.

    def _is_impaired(self, host: Host) -> bool:
        is_damaged = self._is_recent(host, REPAIR_US, actions.DeleteKernelObject, actions.UnplugVeth)
        return is_damaged or self._world.now_us <= self._history(host).impaired_until_us

    def is_recovering(self, host: Host) -> bool:
        """Return whether a host has yet to catch up with a peer after a start or the loss of its journal."""
        history = self._history(host)
        return not history.has_recovered or (history.caught_up_life != host.life and bool(host.links))

    def is_leaving(self, host: Host) -> bool:
        """Return whether a host was removed, is being reset or shut down, or may be locked out."""
        simulation, peer = self._simulation, host.config.peer
        return (
            peer in simulation.called_dead
            or any(key == retired_key(peer) for _, key, _ in self._facts.all(RetiredRecord))
            or any(
                pending.kind in ("reset", "shut-down") for pending in simulation.expected.pending[host.index].values()
            )
            or (simulation.scenario.host_keys and host.index not in simulation.scenario.members())
        )

    def _has_lease(self, host: Host) -> bool:
        since_us = max(self._history(host).apart_us, host.started_us)
        return self._world.now_us - since_us > RENEWED_US and not self._is_recent(host, REPAIR_US, actions.StepClock)

    def _can_renew_lease(self, host: Host) -> bool:
        permanent = [other for other in self._world.hosts if not other.config.ephemeral_ms]
        if not permanent or host.is_paused or not all(self._is_connected(host, other) for other in permanent):
            return False
        return all(self._can_report(remover, [host, *permanent]) for remover in self._removers_of(host))

    def _removers_of(self, host: Host) -> list[PeerName]:
        """Return the peers that are removing a host and were not removed themselves, as far as that host knows."""
        if not isinstance(host.replica, Replica):
            return []
        removals = host.replica.facts.all(TakeoverRecord)
        removers = (peer for peer, _, removal in removals if host.config.peer in removal.targets)
        return [peer for peer in removers if not is_removed(host.replica, peer)]

    def _can_report(self, peer: PeerName, listeners: list[Host]) -> bool:
        """Return whether a peer can write a fact, and send it to one of these hosts."""
        writer = next((host for host in self._world.hosts if host.config.peer == peer), None)
        if writer is None or writer.disk.is_failing:
            return False
        return any(self._is_connected(listener, writer) for listener in listeners)

    def _is_connected(self, host: Host, other: Host) -> bool:
        """Return whether a host has a working connection to another one whose agent is responsive."""
        network = self._world.network
        return (
            other.replica is not None
            and not other.is_paused
            and network.passes(host.index, other.index)
            and network.passes(other.index, host.index)
            and any(connection.beyond(end).host == other.index for connection, end in host.links.values())
        )

    def _is_recent(self, host: Host, within_us: int, *kinds: type[Action]) -> bool:
        times = (self._simulation.applied_us.get((kind, host.index)) for kind in kinds)
        return any(at_us is not None and self._world.now_us - at_us <= within_us for at_us in times)

    def _is_undisturbed(self) -> bool:
        """Return whether all hosts have been running from the start, without any fault."""
        simulation = self._simulation
        has_fault = any(
            kind.tone is ActionCategory.FAULT or kind is actions.ForgetTarget for kind, _ in simulation.applied_us
        )
        return not has_fault and all(host.life == 1 and not host.config.ephemeral_ms for host in self._world.hosts)

    # Free addresses.

    def _is_prompt_restart(self, host: Host, user: User, pending: Pending) -> bool:
        """Return whether a container has only just stopped, and no other has taken or may take its address."""
        container = self._simulation.plugin_containers.get(host.index, {}).get(user.container)
        if container is None or not (last := container.address) or pending.asked_us > container.stopped_us:
            return False
        others = (other for other in self._simulation.expected.users[host.index].values() if other is not user)
        rivals = [other for other in others if other.network == user.network]
        return all(other.addresses and last not in other.addresses for other in rivals)

    def _has_subnet(self, host: Host, network: str) -> bool:
        """Return whether a network exists already, or `--network-range` is usable and has room for another."""
        whole, universe = subnet_of(host.config.network_range), host.config.universe
        networks = {record.network for _, _, record in self._known(host).all(AttachmentRecord) if record.network}
        is_usable = universe is not None and not any(overlaps(part, whole) for part in universe.parts)
        return network in networks or (is_usable and len(networks) < whole.size // SUBNET_SIZE)

    def _has_room_in_slots(self, host: Host, network: str, *, spare: int = 0) -> bool:
        """Return whether a host's slots hold all of its containers in a network, and `spare` further addresses."""
        block, simulation = slot_block(host.config.universe), self._simulation
        if block is None:
            return False
        leases = self._facts.of(host.config.peer, AddressRecord)
        held = (it.address for key, it in leases if read_address_key(key)[0] == HOLDER and Address(it.address) in block)
        slots = [slot % BLOCK_SIZE for slot in held if self._owned(host, slot, slot + 1)]
        users = [user.endpoint for user in simulation.expected.users[host.index].values() if user.network == network]
        # Exited containers, and those of a slot's previous holder, have their addresses for as long as they are known.
        stale = [
            text
            for _, key, record in self._known(host).all(AttachmentRecord)
            for text in record.addresses
            if record.network and cidr_of(text).address // SLOT_SIZE % BLOCK_SIZE in slots
            if read_attachment_key(key)[0] not in users
        ]
        count = len(slots) or int(self._has_room(host, hosts_of(block)) or self._is_promised_a_slot(host, block))
        return len(users) + len(stale) + spare <= count * SLOT_SIZE

    def _is_promised_a_slot(self, host: Host, block: Subnet) -> bool:
        """Return whether a host has had a slot, which it must keep, or can get one from any other host."""
        if host.config.ephemeral_ms or "two-rings" in self._simulation.scenario.allow:
            return False
        if sum(Address(lease.address) in block for _, _, lease in self._facts.all(AddressRecord)) >= SLOTS_MAX:
            return False
        return self._history(host).has_slot or (self._calm_snapshots > 0 and self._is_undisturbed())

    def _has_room(self, host: Host, span: tuple[int, int]) -> bool:
        """Return whether a host owns enough unused addresses in `[lo, hi)` for its pending requests, or for one."""
        return self.free_count(host, span, host) >= max(1, len(self._simulation.expected.pending[host.index]))

    def _owned(self, host: Host, lo: int, hi: int) -> list[tuple[int, int]]:
        """Return the parts of `[lo, hi)` that a host owns, both according to all disks and as far as it has heard."""
        ring, view, spans = ring_of(host), self._rings.of(host), [(lo, hi)]
        if ring is None or view is None:
            return []
        for each in (view, ring.view()):
            spans = [
                (max(start, run.lo), min(end, run.hi))
                for start, end in spans
                for run in each.between(Address(start), Address(end))
                if run.owner == host.config.peer
            ]
        return spans

    def _known(self, host: Host) -> FactIndex:
        assert host.replica is not None, "it has a pending request"
        return host.replica.facts

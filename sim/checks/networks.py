"""Checks the simulator's invariant I26, for Docker networks that span hosts by name (`core.networks`).

- A host never allocates an address of an attachment that it knows.
- No two running containers have one address, unless the ring may have given their slot to two hosts (see I2).
- A host keeps the subnet that it knows a network to have, and gives a new network none that it knows another to have.
- After faults end, every host reports the conflicts that remain, and no others.

The first three also hold for the addresses of hosts in these networks, for which `joined` has further rules.

`invariants` calls this module after each event, and while the hosts converge.

What a host knows is read from its facts, because it depends on gossip, and the choice of a subnet is the product's. I28
and I38 check the result against the networks that the scenario names.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import NamedTuple

from core.facts.keys import attachment_key, read_attachment_key
from core.facts.types import AttachmentRecord, JoinedRecord, RetiredRecord
from core.ipam.slots import HOLDER, SLOT_SIZE
from core.kernel.plan import EXPOSED
from core.replica import Replica
from core.types import Address, Cidr, address_text, cidr_of
from sim.checks.allowed_duplicates import AllowedDuplicates
from sim.checks.joined import JoinedChecks
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host


class Allocation(NamedTuple):
    """An address that a host has chosen on a network."""

    host: int
    endpoint: str
    network: str
    cidr: Cidr
    ring: str
    slot: str
    """The address in the ring that stands for its slot."""


class NetworkChecks:
    """All allocations of a run."""

    def __init__(self, simulation: Simulation, duplicates: AllowedDuplicates) -> None:
        self._simulation = simulation
        self._duplicates = duplicates
        self._allocations: dict[tuple[int, str], Allocation] = {}
        self._seen: dict[int, tuple[int, int]] = {}
        self._own_addresses: dict[int, tuple[tuple[str, str], ...]] = {}
        """The networks and addresses that each host had itself when it was last checked."""
        self.joined = JoinedChecks(simulation)

    def applied(self, host: Host) -> None:
        """Check the addresses that a host has just chosen. Raises: Violation."""
        replica = host.replica
        if not isinstance(replica, Replica) or host.is_copy or not self._simulation.has_named_networks:
            return
        seen = (host.life, replica.facts.version_of_ours(AttachmentRecord))
        if self._seen.get(host.index) == seen:
            return
        self._seen[host.index] = seen
        new: list[Cidr] = []
        for key, record in replica.facts.of(host.config.peer, AttachmentRecord):
            endpoint = read_attachment_key(key)[0]
            if record.network and (host.index, endpoint) not in self._allocations:
                allocation = self._allocation(host, replica, endpoint, record.network, record.addresses[0])
                _check_against_knowledge(host, replica, key, allocation)
                self._check_unique(allocation)
                self._allocations[host.index, endpoint] = allocation
                new.append(allocation.cidr)
        self._check_joined(host, replica, new)

    def operated(self, host: Host) -> None:
        """Check a host's kernel after an operation. Raises: Violation."""
        self.joined.operated(host)

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Yield a problem for each host whose alarms differ from the conflicts among the running containers."""
        yield from self.joined.unfinished(replicas)
        if not self._allocations:
            return
        members = [host.index for host, _ in replicas]
        running = [item for item in self._running() if item.host in members]
        has_conflict = any(
            one.cidr == other.cidr or (one.network == other.network) != (one.cidr.subnet == other.cidr.subnet)
            for one, other in combinations(running, 2)
        )
        # The containers of hosts that stay down are unknown.
        is_complete = len(members) == len(self._simulation.world.hosts) and not self._simulation.former_names
        for host, replica in replicas:
            reported = list(replica.networks.problems())
            if has_conflict and not reported:
                yield f"I26: {host.name} reports no conflict, but the containers have {[it[2:4] for it in running]}"
            if reported and is_complete and not has_conflict:
                yield f"I26: {host.name} reports a conflict that does not exist: {reported[0].result}"

    def _check_joined(self, host: Host, replica: Replica, new: Sequence[Cidr]) -> None:
        """Check the addresses that a host has just chosen for itself. Raises: Violation.

        Those of its `new` containers may have been chosen later in the same event, and the host must then move.
        """
        key, known = attachment_key(*EXPOSED), self.joined.networks
        own = replica.facts.get(host.config.peer, key, AttachmentRecord)
        records = (record for _, record in replica.facts.of(host.config.peer, JoinedRecord))
        held = [record for record in records if own is not None and record.address in own.addresses]
        # A single event may take an address from one network, and give it to another.
        before = self._own_addresses.get(host.index, ())
        self._own_addresses[host.index] = tuple((record.network, record.address) for record in held)
        for record in held:
            if (record.network, record.address) in before:
                continue
            cidr = cidr_of(record.address)
            # An address that the host has had may have returned from its disk or from a peer.
            if known.get((host.index, cidr)) != record.network:
                allocation = self._allocation(host, replica, EXPOSED[0], record.network, record.address)
                _check_against_knowledge(host, replica, key, allocation, later=new)
                self._check_unique(allocation)
                if allocation.slot in self._simulation.expected.allowed_duplicates:
                    self._simulation.expected.allowed_duplicates.add(address_text(cidr.address))
            known[host.index, cidr] = record.network

    def _allocation(self, host: Host, replica: Replica, endpoint: str, network: str, address: str) -> Allocation:
        cidr, ring, allocator = cidr_of(address), replica.allocator.ring, replica.allocator
        number = (cidr.address - cidr.subnet.lo) // SLOT_SIZE
        view = None if ring is None else ring.view()
        slots = [slot.address for slot in allocator.held(HOLDER) if slot.address - slot.subnet.lo == number]
        owned = [slot for slot in slots if view is not None and view.owner_at(slot) == host.config.peer]
        if ring is None or not owned:
            raise Violation(f"I26: {host.name} allocated {cidr}, but does not own slot {number}")
        slot = address_text(Address(owned[0]))
        if self._duplicates.is_unaware(host):
            self._simulation.expected.allowed_duplicates.add(slot)
        return Allocation(host.index, endpoint, network, cidr, ring.ring_id, slot)

    def _check_unique(self, new: Allocation) -> None:
        for other in self._running():
            is_excused = other.ring != new.ring or new.slot in self._simulation.expected.allowed_duplicates
            if other.cidr.address == new.cidr.address and not is_excused:
                users = f"{new.endpoint} on host {new.host}, but {other.endpoint} on host {other.host} has it"
                raise Violation(f"I26: {new.cidr} was allocated to {users}")

    def _running(self) -> Iterator[Allocation]:
        for index, users in enumerate(self._simulation.expected.users):
            for user in users.values():
                if user.network and user.addresses and (index, user.endpoint) in self._allocations:
                    yield self._allocations[index, user.endpoint]


def _check_against_knowledge(
    host: Host, replica: Replica, key: str, new: Allocation, later: Sequence[Cidr] = ()
) -> None:
    """Compare an allocation with the other attachments that its host knows. Raises: Violation."""
    others = [
        (record.network, cidr_of(text))
        for peer, other, record in replica.facts.all(AttachmentRecord)
        for text in record.addresses
        if (peer, other) != (host.config.peer, key)
    ]
    if any(cidr.address == new.cidr.address for _, cidr in others):
        raise Violation(f"I26: {host.name} allocated {new.cidr}, although it knows another attachment with it")
    if replica.facts.has(RetiredRecord):
        # The claims of removed hosts do not count.
        return
    own = [cidr.subnet for network, cidr in others if network == new.network]
    if own and new.cidr.subnet not in own:
        raise Violation(f"I26: {host.name} allocated {new.cidr} on {new.network}, which has {own[0]}")
    if not own and any(network and cidr.subnet == new.cidr.subnet for network, cidr in others if cidr not in later):
        raise Violation(f"I26: {host.name} gave {new.network} the subnet {new.cidr.subnet} of another network")

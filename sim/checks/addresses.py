"""Checks that simulated containers' IP addresses neither conflict nor leak (parts of invariants I2, I3, I8 and I12).

I2  A host does not allocate an address that a non-weavenet device on its bridge already uses. Hosts detect such devices
    with ARP probes, so a device that appears after the probe does not count.
I3  A host allocates no address inside a narrower subnet that it knows to be in use, unless it has no other free
    address and logs a warning.
I8  No host keeps an address allocated for an interface that no longer exists.
I12 An address that users assigned manually to several containers ends up on exactly one of them.

`invariants` checks I2 and I3 after each event, and the other two at the end of a run, after faults have ended.
"""

from collections.abc import Iterator, Sequence
from itertools import islice

from core.effects import Effect, EmitLog, Persist
from core.facts.causes import Cause, Mark
from core.facts.index import FactIndex
from core.facts.keys import read_address_key, read_attachment_key
from core.facts.types import AddressRecord, AttachmentRecord, parse
from core.ipam.address_range import hosts_of
from core.ipam.slots import slot_block
from core.kernel.objects import ContainerAddress
from core.log_level import LogLevel
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.types import Address, Cidr, Subnet, address_text
from crdt.fact import Origin
from sim.expected.state import ExpectedState, Violation
from sim.simulation import Simulation
from sim.world.host import Host, is_managed

QUICK_US = 5_000_000
"""Maximum time from a probe to the allocation, allowing for a paused agent or a wait for a second address."""
FREE_CHECKED_MAX = 1024
"""The free addresses of a host that are examined. An IPv6 range has too many."""
AGAIN = (Mark.ADOPTED, Mark.FOUND, Mark.REUSED)
"""Marks of a lease that records an earlier allocation."""


class ForeignAddressChecks:
    """Checks that hosts do not allocate addresses that foreign machines use."""

    def __init__(self) -> None:
        self._decided: OrderedSet[tuple[Origin, int]] = OrderedSet()

    def applied(self, host: Host, facts: FactIndex, effects: Sequence[Effect], now_us: int) -> None:
        """Check the leases that a host is about to write. `facts` are those of the observer. Raises: Violation.

        A write that the disk rejected is retried, and is checked only the first time.
        """
        for effect in effects:
            for delta in effect.deltas if isinstance(effect, Persist) else ():
                for fact in delta.facts if delta.origin.peer == host.config.peer else ():
                    record = None if fact.body is None else parse(fact.kind, fact.body)
                    if not isinstance(record, AddressRecord) or (delta.origin, fact.seq) in self._decided:
                        continue
                    self._decided.add((delta.origin, fact.seq))
                    is_new = facts.get(host.config.peer, fact.key, AddressRecord) is None
                    since_us = host.kernel.strangers.get(Address(record.address))
                    is_new = is_new and not any(mark in record.why.marks for mark in AGAIN)
                    if since_us is None or not is_new or now_us - since_us <= QUICK_US:
                        continue
                    text = address_text(Address(record.address))
                    raise Violation(f"I2: {host.name} allocated {text}, which a foreign machine uses: {fact.key}")


class NestedSubnetChecks:
    """Checks that hosts do not silently allocate inside narrower subnets."""

    def __init__(self) -> None:
        self._before: dict[int, tuple[int, tuple[int, ...], OrderedSet[Cidr]]] = {}
        """By host: its life, and the version and the addresses of all leases that it knew after its last event."""

    def applied(self, host: Host, effects: Sequence[Effect]) -> None:
        """Check the leases that a host has just taken. Raises: Violation."""
        if not isinstance(host.replica, Replica):
            return
        facts = host.replica.facts
        life, version, before = self._before.get(host.index, (-1, (), OrderedSet[Cidr]()))
        if (life, version) == (host.life, facts.version(AddressRecord)):
            return
        leases = OrderedSet(Cidr(Address(record.address), record.prefix) for _, _, record in facts.all(AddressRecord))
        self._before[host.index] = (host.life, facts.version(AddressRecord), leases)
        # A planned crash cuts the effects short.
        if life != host.life or host.crash_plan is not None:
            return
        warnings = [item.text for item in effects if isinstance(item, EmitLog) and item.level is LogLevel.WARNING]
        slots = slot_block(host.config.universe)
        for _, record in facts.of(host.config.peer, AddressRecord):
            cidr = Cidr(Address(record.address), record.prefix)
            is_chosen = record.why.cause is Cause.ALLOCATE and not record.why.marks and cidr.subnet != slots
            if cidr in before or not is_chosen:
                continue
            narrower = OrderedSet(other.subnet for other in before if other in leases and other.prefix > cidr.prefix)
            if not any(cidr.address in subnet for subnet in narrower if subnet != slots):
                continue
            if not any(str(cidr) in text for text in warnings):
                raise Violation(f"I3: {host.name} allocated {cidr} inside a narrower subnet without a warning")
            narrower.add_all(other.subnet for other in (*before, *leases) if other.prefix > cidr.prefix)
            if _has_free_address_outside(host.replica, cidr.subnet, narrower):
                raise Violation(f"I3: {host.name} allocated {cidr} inside a narrower subnet, but has other addresses")


def _has_free_address_outside(replica: Replica, subnet: Subnet, narrower: OrderedSet[Subnet]) -> bool:
    # Only the allocator knows what it has just reserved or given away. I27 fails if it overlooks free addresses.
    space = replica.allocator.space
    # An address for which a foreign device has answered is free, but unusable.
    if space is None or "probes.answered" in replica.marks:
        return False
    free = (Address(address) for run in space.preferred_runs(*hosts_of(subnet)) for address in range(*run))
    return any(not any(address in other for other in narrower) for address in islice(free, FREE_CHECKED_MAX))


def leaked_addresses(simulation: Simulation, host: Host, replica: Replica) -> list[str]:
    """Describe the addresses that a host holds for interfaces that no longer exist."""
    me, facts = host.config.peer, replica.facts
    carried: OrderedSet[tuple[str, str]] = OrderedSet()
    for key, attachment in facts.of(me, AttachmentRecord):
        carried.add_all((read_attachment_key(key)[0], text) for text in attachment.addresses)
    busy = [pending.user for pending in simulation.expected.pending[host.index].values()]
    leaks = []
    for key, record in facts.of(me, AddressRecord):
        ident, text = read_address_key(key)[0], address_text(Address(record.address))
        served = record.why.cause is Cause.ATTACH or Mark.ENDED in record.why.marks
        if served and (ident, f"{text}/{record.prefix}") not in carried and ident not in busy:
            leaks.append(f"{host.name} still holds {text} for {ident}, which is gone")
    return leaks


def misplaced_addresses(members: list[Host], expected: ExpectedState) -> Iterator[str]:
    """Yield a problem for each manually assigned address that is not on exactly one interface.

    IPAM does not manage such addresses, so nothing prevents duplicates while hosts are unaware of each other.
    `core.attach.address_conflicts` decides which container keeps the address.
    """
    assigned: OrderedSet[str] = OrderedSet()
    for host in members:
        for user in expected.users[host.index].values():
            assigned.add_all(text for text in user.addresses if user.is_attached and not is_managed(host, text))
    for address in assigned:
        holders = [
            (host, item)
            for host in members
            for item in host.kernel.using(address)
            if isinstance(item, ContainerAddress)
        ]
        # If the hosts' ranges differ, the address may be an allocated one for some of them. I2 covers that case.
        if len(holders) != 1 and not any(is_managed(host, address) for host, _ in holders):
            locations = [f"{item.container} at {host.name}" for host, item in holders]
            yield f"I12: {address} is on {' and '.join(locations) or 'no interface'}"

"""Checks that a network's first host rejoins IP address allocation correctly after a reinstall (invariant I20).

The first host is launched without peers, so after a reinstall it assumes that the network is new. Until its former
peers reconnect, it allocates provisional addresses, which may already be in use
(`core.ipam.allocation.reinstalled_founder`). The simulator checks that:

- Only a host that was launched without peers changes the address of a running container, or one that was cut off while
  two networks merged.
- After faults end, no container keeps a provisional address that another container also has.
- After faults end, the host has adopted the other hosts' division of the IP range (their ring), unless its own ring has
  become final.
"""

from collections.abc import Iterator

from core.facts.causes import Mark
from core.facts.keys import founder_key, read_address_key
from core.facts.types import AddressRecord, FounderRecord, parse
from core.replica import Replica
from core.types import Address, address_text
from crdt.fact import Delta
from sim.checks.rings import ring_of
from sim.expected.state import Violation
from sim.faults.operators import ResetHost
from sim.simulation import Simulation
from sim.world.host import Host


def record_renumbering(simulation: Simulation, host: Host, deltas: tuple[Delta, ...]) -> None:
    """Update the expected address of each container that a host has renumbered. Raises: Violation."""
    own = (delta for delta in deltas if simulation.scenario.default_init and delta.origin.peer == host.config.peer)
    if isinstance(replica := host.replica, Replica):
        # Peers send back the facts of previous incarnations, which are about the containers of that time.
        own = (delta for delta in own if delta.origin == replica.facts.me)
    for fact in (fact for delta in own for fact in delta.facts):
        lease = None if fact.body is None else parse(fact.kind, fact.body)
        if isinstance(lease, AddressRecord) and lease.why.marks == (Mark.RENUMBERED,):
            if not host.config.may_give_way and not _may_have_missed_a_merge(simulation):
                raise Violation(f"I20: {host.name} was launched with peers, but renumbered {fact.key}")
            ring, old = ring_of(host), lease.why.text.rpartition(" ")[2]
            new, user = address_text(Address(lease.address)), read_address_key(fact.key)[0]
            simulation.expected.renumber(host.index, user, (old, new), "" if ring is None else ring.ring_id)


def is_isolated_after_reinstall(simulation: Simulation, host: Host) -> bool:
    """Return whether a reinstalled or reset host's allocations are provisional, and so may conflict with its peers'."""
    replica = host.replica
    has_lost_journal = host.index in simulation.reinstalled or (ResetHost, host.index) in simulation.applied_us
    return has_lost_journal and isinstance(replica, Replica) and _may_still_yield(replica)


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield a problem for each provisional address that is used twice."""
    for host, replica in replicas if simulation.scenario.default_init else ():
        users = simulation.expected.users[host.index]
        for key, lease in replica.facts.of(host.config.peer, AddressRecord):
            text, user = address_text(Address(lease.address)), read_address_key(key)[0]
            is_attached = user in users and users[user].is_attached
            if Mark.PROVISIONAL in lease.why.marks and is_attached and text in simulation.expected.shared:
                yield f"I20: {user} on {host.name} keeps {text}, which another container has"


def check_ring_yielded(simulation: Simulation) -> None:
    """Check that no host stays in its own ring when it may yield to a shared one. Raises: Violation."""
    rings = [ring for ring in map(ring_of, simulation.up()) if ring is not None]
    for host in simulation.up():
        ours = ring_of(host)
        if ours is not None and isinstance(host.replica, Replica) and _may_still_yield(host.replica):
            for ring in rings:
                if ring.ring_id != ours.ring_id and ring.universe == ours.universe and len(ring.view().shares()) > 1:
                    raise Violation(f"I20: {host.name} has not yielded to ring {ring.ring_id}")


def _may_have_missed_a_merge(simulation: Simulation) -> bool:
    return sum(not spec.targets for spec in simulation.scenario.hosts) > 1 and "split" in simulation.done


def _may_still_yield(replica: Replica) -> bool:
    record = replica.facts.get(replica.config.peer, founder_key(), FounderRecord)
    return record is not None and not record.is_final

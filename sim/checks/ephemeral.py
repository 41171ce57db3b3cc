"""Checks the automatic removal of ephemeral hosts in a simulation (invariant I19).

A host that is launched with `--ephemeral` is removed from the network if it stays unreachable, and other hosts take
over its IP addresses. The checks are:

- Only ephemeral hosts are removed automatically, and only if all remaining hosts agree.
- A host that is merely partitioned or suspended stops allocating addresses before it is removed.
- No address is used twice, in scenarios that never run out of addresses (`Scenario.plenty`).
- After faults end, ephemeral hosts that are gone own no addresses.
"""

from collections.abc import Iterator

from core.facts.keys import RETIRED_PREFIX, read_link_key, read_retired_key
from core.facts.types import AddressRecord, LinkRecord, RetiredRecord, parse
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.types import PeerName
from crdt.fact import Delta, Fact, Origin
from sim.checks.purge import has_received
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host


class EphemeralChecks:
    """Checks I19. Does nothing in a scenario without ephemeral hosts."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._ephemeral = {host.config.peer: host for host in simulation.world.hosts if host.config.ephemeral_ms}
        self._removals: dict[str, tuple[Origin, int, RetiredRecord]] = {}
        """The stream, sequence number and record of each peer's latest automatic removal."""
        self._leases: OrderedSet[tuple[Origin, Fact]] = OrderedSet()
        """The leases that have been checked. A commit with many deletions repeats all facts of its stream."""

    def persisted(self, host: Host, deltas: tuple[Delta, ...]) -> None:
        """Check the removals and leases that a host has written. Raises: Violation."""
        own = (delta for delta in deltas if self._ephemeral and delta.origin.peer == host.config.peer)
        for origin, fact in ((delta.origin, fact) for delta in own for fact in delta.facts):
            body = None if fact.body is None else parse(fact.kind, fact.body)
            if isinstance(body, RetiredRecord) and fact.key.startswith(RETIRED_PREFIX):
                self._removed(host, read_retired_key(fact.key), body, (origin, fact.seq))
            elif isinstance(body, AddressRecord) and not body.why.marks and (origin, fact) not in self._leases:
                self._leases.add((origin, fact))
                self._leased(host, origin, body)

    def snapshot(self) -> None:
        """Check that no address is used twice while the range has free ones. Raises: Violation."""
        shared = self._simulation.expected.shared
        if shared and self._simulation.scenario.plenty:
            raise Violation(f"I19: addresses are used twice although others are free: {shared}")

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Yield the vanished ephemeral hosts that still own addresses.

        They need not be removed while a non-ephemeral host is down, because that host cannot agree to the removal. Nor
        need they be if all hosts are ephemeral and the remaining ones cannot prove that they are the majority.
        """
        hosts = self._simulation.world.hosts
        if not self._ephemeral or any(host.replica is None for host in hosts if not host.config.ephemeral_ms):
            return
        for host, replica in replicas:
            ring = replica.allocator.ring
            for peer in () if ring is None or self._has_too_few_witnesses(replica) else ring.view().shares():
                owner = self._ephemeral.get(peer)
                if owner is not None and owner.replica is None:
                    yield f"I19: {owner.name} has vanished, but still owns addresses according to {host.name}"
                    break

    def _has_too_few_witnesses(self, replica: Replica) -> bool:
        """Return whether, without permanent hosts, the vanished hosts had links to fewer others than their number.

        The remaining hosts then look like a minority that has grown since a partition began.
        """
        vanished = [peer for peer, host in self._ephemeral.items() if host.replica is None]
        linked = {read_link_key(key) for peer in vanished for key, _ in replica.facts.of(peer, LinkRecord)}
        is_all_ephemeral = len(self._ephemeral) == len(self._simulation.world.hosts)
        return is_all_ephemeral and 0 < len(linked.difference(vanished)) < len(vanished)

    def _removed(self, remover: Host, peer: PeerName, record: RetiredRecord, written: tuple[Origin, int]) -> None:
        if peer in self._simulation.called_dead:
            # An operator's removal replaces an automatic one, whose result a dead remover may never have sent.
            self._removals.pop(peer, None)
            return
        hosts = self._simulation.world.hosts
        is_permanent = any(host.config.peer == peer and not host.config.ephemeral_ms for host in hosts)
        # The machines of ephemeral hosts may be replaced, and then have other names.
        is_ephemeral = peer in self._ephemeral or (self._simulation.scenario.is_ageing and not is_permanent)
        if not is_ephemeral or record.missing:
            raise Violation(f"I19: {remover.name} removed {peer} without an operator: {record}")
        if peer not in self._removals or self._removals[peer][2] != record:
            # An equal record is a copy, which was adopted or inherited.
            self._removals[peer] = (*written, record)

    def _leased(self, host: Host, writer: Origin, lease: AddressRecord) -> None:
        if host.config.peer not in self._removals or not isinstance(host.replica, Replica):
            return
        if writer != host.replica.facts.me:
            # The host has lost its journal, and is saving what its previous incarnation wrote.
            return
        origin, seq, _ = self._removals[host.config.peer]
        if not has_received(host.replica, origin, seq):
            raise Violation(f"I19: {host.name} allocated {lease}, unaware that {origin.peer} has removed it")

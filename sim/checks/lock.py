"""Checks that a locked network admits nobody else, and never forgets a lock or a revocation (invariant I23).

- A host that has heard of a revocation, or of a lock, exchanges no facts with a host that these exclude, even after it
  has lost its journal. Within seconds, it has no route to a revoked host.
- An invitation admits a host only while it is valid as far as the admitting host knows. A single-use one admits one.
- A host that joins with an invitation gets its first facts from the issuer.
- After faults end, the facts of all hosts have every entry of the access list that any of them has ever had.
"""

from collections.abc import Iterable, Iterator, Sequence

from core.effects import Effect, Send
from core.facts.keys import ACCESS_PREFIX, access_key, admission_key
from core.facts.types import AccessRecord, AdmissionRecord, HostKeyRecord, parse
from core.membership.lock.saved_state import CANCELLED, REVOKED, locks_in
from core.ordered_set import OrderedSet
from core.protocol.credentials import Credentials
from core.protocol.messages import Buckets, Deltas, Digest, Have, Need
from core.replica import Replica
from crdt.fact import Delta
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host

GOSSIP = (Have, Need, Deltas, Digest, Buckets)
ROUTE_US = 3_000_000
"""How long a running agent may keep a route to a revoked host."""


class LockChecks:
    """Checks I23. It does nothing unless the scenario has host keys."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._expected = simulation.lock
        self._redeemed: OrderedSet[tuple[str, int]] = OrderedSet()
        self._routed_us: dict[tuple[int, str], int] = {}

    def saved(self, host: Host, deltas: Iterable[Delta]) -> None:
        """Record the entries and admissions on a host's disk. Raises: Violation."""
        if not self._simulation.scenario.host_keys:
            return
        for fact in (fact for delta in deltas for fact in delta.facts if fact.body is not None):
            body = parse(fact.kind, fact.body or b"")
            if fact.key.startswith(ACCESS_PREFIX):
                self._expected.entries.setdefault(host.index, OrderedSet()).add(fact.key)
            elif isinstance(body, AdmissionRecord) and body.invitation:
                self._expected.admitted.add(body.key)
                issued = self._expected.invitations[body.invitation]
                issued.used_by = issued.used_by or body.key
                if issued.used_by != body.key and not issued.is_reusable:
                    raise Violation(f"I23: {body.invitation} has admitted both {issued.used_by} and {body.key}")

    def applied(self, host: Host, effects: Sequence[Effect]) -> None:
        """Check the invitations that a host has just redeemed, and to whom it gossips. Raises: Violation."""
        if not self._simulation.scenario.host_keys or not isinstance(host.replica, Replica):
            return
        for _, admission in host.replica.facts.of(host.config.peer, AdmissionRecord):
            name = (admission_key(admission.key, admission.invitation), admission.at_ms)
            if admission.invitation and name not in self._redeemed:
                self._redeemed.add(name)
                if why := self._why_invalid(host, admission):
                    raise Violation(f"I23: {host.name} admitted {admission.key} with {admission.invitation}, {why}")
        for effect in effects:
            if isinstance(effect, Send) and isinstance(effect.message, GOSSIP) and effect.link in host.links:
                key = host.proved.get(effect.link, Credentials()).host_key
                if why := self._why_excluded(host, host.replica, key):
                    raise Violation(f"I23: {host.name} sent {type(effect.message).__name__} to {key}, {why}")

    def snapshot(self) -> None:
        """Check the routes. Raises: Violation."""
        before, self._routed_us, now_us = self._routed_us, {}, self._simulation.world.now_us
        for index, entries in self._expected.entries.items():
            host = self._simulation.world.hosts[index]
            if not isinstance(host.replica, Replica) or host.is_paused:
                continue
            for peer, _, record in host.replica.facts.all(HostKeyRecord):
                if access_key(REVOKED, record.key) in entries and peer in host.replica.mesh.next_hops:
                    since_us = self._routed_us[index, peer] = before.get((index, peer), now_us)
                    if now_us - since_us > ROUTE_US:
                        raise Violation(f"I23: {host.name} still has a route to {peer}, which is revoked")

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Yield the entries that hosts have lost."""
        entries = {key: None for host, _ in replicas for key in self._expected.entries.get(host.index, ())}
        for host, replica in replicas if entries else ():
            published = {key: None for _, key, _ in replica.facts.all(AccessRecord)}
            yield from (f"I23: {host.name} lacks {key}" for key in entries if key not in published)

    def _why_invalid(self, host: Host, admission: AdmissionRecord) -> str:
        issued, entries = (
            self._expected.invitations[admission.invitation],
            self._expected.entries.get(host.index, OrderedSet()),
        )
        if admission.at_ms >= issued.expires_ms:
            return "which has expired"
        if access_key(CANCELLED, admission.invitation) in entries or access_key(REVOKED, issued.issuer_key) in entries:
            return "which is cancelled"
        return "" if issued.is_reusable or issued.issuer == host.index else "which is single-use and not its own"

    def _why_excluded(self, host: Host, replica: Replica, key: str) -> str:
        entries, config = self._expected.entries.get(host.index, OrderedSet()), host.config
        if access_key(REVOKED, key) in entries:
            return "which it knows to be revoked"
        if key == config.issuer:
            return ""
        if config.issuer and not config.access_list.admissions and len(replica.facts.peers()) <= 1:
            return "which has not issued its invitation"
        # The host may have received an unlock that is not on its disk yet.
        locks = locks_in(
            (*entries, *config.access_list.entries, *(key for _, key, _ in replica.facts.all(AccessRecord)))
        )
        return "which was never admitted" if locks and key not in self._expected.admitted else ""

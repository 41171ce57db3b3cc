"""Checks the simulator's invariant I29: no policy is lost, and no deleted policy returns.

A revision counts once it is on the disk of a host that must converge, unless that host later loses its disk. After
faults end, every host must hold that revision or a later one as a fact, and enforce the same policies as the others.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.facts.types import PolicyRecord, parse
from core.policy.registry import KUBERNETES
from core.replica import Replica
from sim.simulation import Simulation
from sim.world.host import Host


class PolicyRevisionChecks:
    """The highest revision of each policy that each disk has held."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._saved: dict[object, dict[str, PolicyRecord]] = {}

    def snapshot(self) -> None:
        """Record the revisions that have become durable."""
        for host in self._simulation.up():
            assert host.replica is not None, "it is up"
            saved, store = self._saved.setdefault(host.disk.lifetime, {}), host.disk.synced
            for peer, key, record in host.replica.facts.all(PolicyRecord):
                if record.author == KUBERNETES or (key in saved and saved[key].revision >= record.revision):
                    continue
                facts = (stream.get(key) for stream in map(store.stream, store.incarnations(peer)) if stream)
                if any(fact and fact.body and parse(fact.kind, fact.body) == record for fact in facts):
                    saved[key] = record

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Yield the policies that a host lacks, or has in an outdated revision."""
        saved = (item for host, _ in replicas for item in self._saved.get(host.disk.lifetime, {}).items())
        for key, record in dict(sorted(saved, key=lambda item: item[1].revision)).items():
            documents = {}
            for host, replica in replicas:
                held = [it for _, other, it in replica.facts.all(PolicyRecord) if other == key]
                known = replica.policy.registry.known.get((key, ""))
                documents[host.name] = "" if known is None else known.record.document
                if not any(self._covers(it, record) for it in held) and (record.document or known):
                    yield f"I29: {host.name} has lost revision {record.revision} of {key}"
            if len(set(documents.values())) > 1:
                yield f"I29: the hosts disagree about {key}: {documents}"

    def _covers(self, held: PolicyRecord, saved: PolicyRecord) -> bool:
        """Return whether a revision is at least as new. A restored host counts on from the revision of its backup."""
        return held.revision >= saved.revision or (bool(self._simulation.forks) and held.at_ms > saved.at_ms)

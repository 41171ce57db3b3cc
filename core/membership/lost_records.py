"""Republishes the policies and services that a host has lost because it was restored from a backup.

Such a host normally recovers its newer facts from its peers (`core.membership.incarnations`). That fails in two cases:
- It runs alone at first, and its sequence numbers overtake those of its peers' copy, which its stream then replaces.
- It adopts the stale copy of the first peer to connect, so that the other peers drop their newer one.

A host that discards a copy therefore compares it with the streams that remain. It publishes each lost policy, namespace
and service as its own fact, and likewise their removals. The revision stays the same, so any later change still wins.
Kubernetes nodes copy their policies from the API server again. DNS records belong to their host, and are only reported.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.context import Context
from core.defaults import COPIED_RECORDS, EXTERN
from core.dns.records import EXPORTED, IMPORTED
from core.facts.causes import Cause
from core.facts.keys import POLICY_PREFIX, SERVICE_PREFIX
from core.facts.types import Body, NameRecord, PolicyRecord, PortRecord, ServiceRecord, TextRecord, parse
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.ipam.peer_names import PeerLabels
from core.log_level import LogLevel
from core.policy.registry import KUBERNETES, REMOVED_MAX, REVISION_MAX
from core.types import Address, PeerName, address_text
from crdt.fact import Change, Fact
from crdt.stream import Stream

REPORTED_MS = 86_400_000
"""How long a loss is reported, unless the record is added again. It may no longer be wanted."""
REPORTED_MAX = 100

Definition = PolicyRecord | ServiceRecord
KINDS: tuple[type[Body], ...] = (NameRecord, PortRecord, TextRecord, PolicyRecord, ServiceRecord)


class LostRecords:
    """Checks the streams that this host discards, and reports what it could not republish."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._lost: dict[str, tuple[PeerName, int]] = {}
        """By description: the writer, and until when it is reported, on the monotonic clock."""
        self._seen: tuple[int, ...] = ()

    def discarded(self, old: Stream) -> None:
        """Handle a stream that was replaced or dropped. O(its facts), and O(hosts) for each lost definition."""
        context, store, peer = self._context, self._context.store, PeerName(old.origin.peer)
        new = store.stream(old.origin)
        remaining = [stream for origin in store.incarnations(peer) if (stream := store.stream(origin)) is not None]
        if not remaining or peer in context.excluded:
            return
        present = {fact.key: fact for stream in remaining for fact in stream.since(0)}
        # A host that is merely far behind also gets a whole stream, without the oldest tombstones.
        is_restored = new is None or _has_diverged(old, new)
        may_republish = is_restored or self._removal_count() < REMOVED_MAX
        for fact in old.live():
            successor = present.get(fact.key)
            if fact.body is None or (successor is not None and _follows(successor, fact)):
                continue
            if (definition := _definition(fact)) is not None:
                if may_republish and not self._is_superseded(peer, fact.key, definition):
                    self._republish(peer, fact, definition)
            elif is_restored and successor is None:
                self._report(peer, _description(fact.key, parse(fact.kind, fact.body)))

    def facts_changed(self) -> None:
        """Stop reporting the records that are back, or were lost long ago. O(1) without any."""
        facts, now_ms = self._context.facts, self._context.at.mono_ms
        if not self._lost:
            return
        self._lost = {text: entry for text, entry in self._lost.items() if now_ms < entry[1]}
        if self._seen != (version := facts.version(*KINDS)):
            self._seen = version
            for kind in KINDS:
                for _, key, body in facts.all(kind):
                    self._lost.pop(_description(key, body), None)

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield a warning for each host that has lost records."""
        for peer in dict.fromkeys(peer for peer, _ in self._lost.values()):
            name = PeerLabels(self._context).of(peer)
            listed = ", ".join(text for text, (writer, _) in self._lost.items() if writer == peer)
            message = f"{name} was restored from a backup or reinstalled, and no longer has {listed}"
            advice = f"add those that you still need again on {name}; this warning ends after a day"
            yield warning(Problem.RECORDS_LOST, "agent", message, advice, subject=name)

    def _removal_count(self) -> int:
        """Count the known removals. Below their limit, no host has discarded one, so a copy cannot undo any."""
        facts = self._context.facts
        policies = sum(not record.document for _, _, record in facts.all(PolicyRecord))
        return max(policies, sum(not record.kind for _, _, record in facts.all(ServiceRecord)))

    def _is_superseded(self, peer: PeerName, key: str, lost: Definition) -> bool:
        """Return whether any host has the same revision, or one that wins over it."""
        facts = self._context.facts
        for writer in facts.peers():
            other = facts.get(writer, key, PolicyRecord) or facts.get(writer, key, ServiceRecord)
            if other is None or _is_from_kubernetes(other):
                continue
            if other == lost or (other.revision, writer) >= (lost.revision, peer):
                return True
        return False

    def _republish(self, peer: PeerName, fact: Fact, definition: Definition) -> None:
        context, change = self._context, Change(fact.key, fact.kind, fact.body)
        text = _description(fact.key, definition)
        if context.excess((change,)) or _is_from_kubernetes(context.facts.get(context.me, fact.key, PolicyRecord)):
            self._report(peer, text)
            return
        context.write(change)
        context.log(LogLevel.WARNING, f"{PeerLabels(context).of(peer)} no longer has {text}; this host republishes it")

    def _report(self, peer: PeerName, text: str) -> None:
        if text and len(self._lost) < REPORTED_MAX:
            self._lost[text], self._seen = (peer, self._context.at.mono_ms + REPORTED_MS), ()


def _has_diverged(old: Stream, new: Stream) -> bool:
    """Return whether a later version of a stream cannot have followed from an earlier one."""
    if new.head.floor <= old.head.seq:
        return old.patched(new.delta(old.head.seq)) is None
    return any(fact.seq <= old.head.seq and old.get(fact.key) != fact for fact in new.live())


def _follows(new: Fact, old: Fact) -> bool:
    """Return whether a writer's fact makes up for one that it had under the same key.

    A change that a restored host has accepted since may have a lower revision. Both times are from that host's clock.
    """
    if new.body == old.body:
        return True
    now, then = _definition(new), _definition(old)
    return now is not None and then is not None and (now.revision >= then.revision or now.at_ms > then.at_ms)


def _definition(fact: Fact) -> Definition | None:
    """Parse a user's policy, namespace or service. Under another key, a copy could overwrite any of our own facts."""
    body = None if fact.body is None else parse(fact.kind, fact.body)
    if not isinstance(body, Definition) or _is_from_kubernetes(body) or body.revision >= REVISION_MAX:
        return None
    return body if fact.key.startswith(POLICY_PREFIX if isinstance(body, PolicyRecord) else SERVICE_PREFIX) else None


def _is_from_kubernetes(record: Definition | None) -> bool:
    return isinstance(record, PolicyRecord) and (record.author == KUBERNETES or bool(record.cluster))


def _description(key: str, body: Body | None) -> str:
    """Describe a record that a user has added; empty for any other."""
    match body:
        case PolicyRecord() if key.startswith(POLICY_PREFIX) and not _is_from_kubernetes(body):
            kind = "namespace" if key.endswith("/") else "policy"
            what = f"revision {body.revision}" if body.document else "the removal"
            return f"{what} of the {kind} {key.removeprefix(POLICY_PREFIX).strip('/')}"
        case ServiceRecord():
            return f"{f'revision {body.revision}' if body.kind else 'the removal'} of the service {body.name}"
        case NameRecord() if body.container == EXTERN:
            return f"the DNS record {body.name} {address_text(Address(body.address))}"
        case NameRecord() if body.why.cause is Cause.DNS_ADD and body.container != COPIED_RECORDS:
            return f"the DNS record {body.name}"
        case PortRecord() if body.container not in (EXPORTED, IMPORTED):
            return f"the SRV record {body.service}.{body.name}"
        case TextRecord():
            return f"the TXT record {body.name}"
    return ""

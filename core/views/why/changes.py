"""Explains which host applied or removed a policy, an export, an import or an invitation.

The evidence is each version of these facts that is current, or that the history still has. Hosts copy the records of
others, as they do before a purge. The copy of a policy or service names the original writer. A cancellation names
nobody, so it is attributed to the host whose record arrived here first.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from core.facts.definitions import is_valid, title_of
from core.facts.keys import (
    INVITATION_PREFIX,
    POLICY_PREFIX,
    SERVICE_PREFIX,
    access_key,
    invitation_key,
    read_access_key,
)
from core.facts.record_register import RecordRegister, is_from_kubernetes
from core.facts.types import AccessRecord, AdmissionRecord, InvitationRecord, PolicyRecord, ServiceRecord
from core.membership.lock.saved_state import CANCELLED, SHORT_ID_SIZE
from core.policy.registry import keys_named
from core.types import PeerName
from core.views.why.evidence import Evidence, ParsedFact, Step

CHANGES_MAX = 50
"""The changes that are shown for one subject; of more, the newest."""
KEYS_OF_CHANGES = (POLICY_PREFIX, SERVICE_PREFIX, INVITATION_PREFIX, access_key(CANCELLED, ""))
"""What to search the history for, to find all changes of a host."""


@dataclass(frozen=True, slots=True)
class _Change:
    key: str
    """The key of the policy, service or invitation."""
    host: str
    """The peer on which the command ran."""
    step: Step


def policy_names(evidence: Evidence) -> tuple[str, ...]:
    """Return the names of all present and removed policies and namespaces."""
    return tuple(key.removeprefix(POLICY_PREFIX).lstrip("/") for key in _known_policies(evidence))


def policy_keys(evidence: Evidence, what: str) -> list[str]:
    """Return the keys of the present and removed policies that an argument names, as for `weave policy rm`."""
    known = _known_policies(evidence)
    return [key for key in keys_named(what) if key in known] if what else []


def policy_steps(evidence: Evidence, key: str) -> tuple[str, tuple[Step, ...]]:
    """Return a headline and the changes of a policy, newest first."""
    facts = {fact.peer: fact for fact in evidence.live(PolicyRecord) if fact.key == key and is_valid(key, fact.body)}
    winner = facts[_holder_in_force({peer: fact.body for peer, fact in facts.items()})]
    writes = (fact for fact in _originals(evidence, PolicyRecord) if fact.key == key)
    changes = {_id(fact): _policy_change(evidence, fact) for fact in writes}
    # The winner comes first, whatever the clocks of the writers show.
    current = replace(changes.pop(_id(winner)).step, is_main=True)
    state = "is defined" if winner.body.document else "was removed"
    return f"{title_of(key)} {state}", (current, *_newest_first(changes.values()), *_missing_history(evidence))


def invitation_search_terms(what: str) -> tuple[str, ...]:
    """Return what to search the history for, in case an argument is the ID of an invitation."""
    return (invitation_key(what), access_key(CANCELLED, what)) if len(what) >= SHORT_ID_SIZE else ()


def invitation_ids(evidence: Evidence, what: str) -> list[str]:
    """Return the invitations whose ID begins with an argument that is as long as in `weave invite --list`."""
    if not evidence.is_root or len(what) < SHORT_ID_SIZE:
        return []
    return sorted({fact.body.id: None for fact in _invitations(evidence) if fact.body.id.startswith(what)})


def invitation_steps(evidence: Evidence, invitation: str) -> tuple[str, tuple[Step, ...]]:
    """Return a headline, who issued and cancelled an invitation, and whom it admitted."""
    changes = [change for change in _invitation_changes(evidence) if change.key == invitation_key(invitation)]
    uses = {fact.body.key: fact for fact in evidence.live(AdmissionRecord) if fact.body.invitation == invitation}
    for fact in uses.values():
        text = f"{fact.body.admitter_nickname} admitted {fact.body.nickname} with it"
        changes.append(_Change(fact.key, fact.peer, Step(text, fact.body.at_ms, fact.cited)))
    steps = (replace(step, is_main=True) for step in _newest_first(changes))
    headline = f"{invitation[:SHORT_ID_SIZE]} is an invitation; 'weave invite --list' shows whether it is valid"
    return headline, (*steps, *_missing_history(evidence))


def changes_by(evidence: Evidence, peer: PeerName) -> list[Step]:
    """Return what was applied and removed on a host, newest first. Copies from a Kubernetes API server are omitted."""
    policies = (fact for fact in _originals(evidence, PolicyRecord) if not is_from_kubernetes(fact.body))
    changes = (
        *(_policy_change(evidence, fact) for fact in policies),
        *(_service_change(evidence, fact) for fact in _originals(evidence, ServiceRecord)),
        *(_invitation_changes(evidence) if evidence.is_root else ()),
    )
    return _newest_first(change for change in changes if change.host == peer)


# Policies and services.


def _known_policies(evidence: Evidence) -> list[str]:
    return sorted({fact.key: None for fact in evidence.live(PolicyRecord) if is_valid(fact.key, fact.body)})


def _holder_in_force(records: Mapping[PeerName, PolicyRecord]) -> PeerName:
    """Each Kubernetes cluster has its own winner, and the policy is defined as long as one of them is no removal."""
    clusters = sorted({record.cluster: None for record in records.values() if record.cluster}) or [""]
    groups = ({peer: it for peer, it in records.items() if it.cluster in ("", cluster)} for cluster in clusters)
    winners = [PeerName(RecordRegister(group).heads[0]) for group in groups]
    return max(winners, key=lambda peer: bool(records[peer].document))


def _originals[R: PolicyRecord | ServiceRecord](evidence: Evidence, kind: type[R]) -> Iterable[ParsedFact[R]]:
    """Return one fact for each write: that of its writer if it is known, and otherwise a copy."""
    writes: dict[tuple[object, ...], ParsedFact[R]] = {}
    for fact in (*evidence.replaced(kind), *evidence.standing(kind)):
        known = writes.get(_id(fact))
        if is_valid(fact.key, fact.body) and (known is None or known.peer != _writer(known)):
            writes[_id(fact)] = fact
    return writes.values()


def _id[R: PolicyRecord | ServiceRecord](fact: ParsedFact[R]) -> tuple[object, ...]:
    """Identify a write by what its copies keep."""
    record: PolicyRecord | ServiceRecord = fact.body
    is_removal = not (record.document if isinstance(record, PolicyRecord) else record.kind)
    return fact.key, _writer(fact), record.at_ms, is_removal


def _writer[R: PolicyRecord | ServiceRecord](fact: ParsedFact[R]) -> str:
    return fact.body.writer or fact.peer


def _policy_change(evidence: Evidence, fact: ParsedFact[PolicyRecord]) -> _Change:
    record, title = fact.body, title_of(fact.key)
    if is_from_kubernetes(record):
        action = f"copied {title if record.document else f'the removal of {title}'} from the Kubernetes API server"
        return _change(evidence, fact, action)
    user = f" (user {record.author})" if record.author else ""
    return _change(evidence, fact, f"{'applied' if record.document else 'removed'} {title}{user}")


def _service_change(evidence: Evidence, fact: ParsedFact[ServiceRecord]) -> _Change:
    record = fact.body
    action = f"defined the {record.kind} {record.name}" if record.kind else f"removed the service {record.name}"
    return _change(evidence, fact, action)


def _change[R: PolicyRecord | ServiceRecord](evidence: Evidence, fact: ParsedFact[R], action: str) -> _Change:
    """A host may name any writer, so the holder of a copy is shown too."""
    host, at_ms = _writer(fact), fact.body.at_ms
    source = "" if host == fact.peer else f", according to the copy on {evidence.of(fact.peer)}"
    text = f"{evidence.of(host)} {action}{source}{evidence.heard(fact, at_ms)}"
    return _Change(fact.key, host, Step(text, at_ms, fact.cited))


# Invitations. Their facts have no timestamp, so the steps show when this host received them.


def _invitation_changes(evidence: Evidence) -> Iterator[_Change]:
    for fact in _invitations(evidence):
        kind = "reusable" if fact.body.is_reusable else "single-use"
        text = f"{evidence.of(fact.peer)} issued the {kind} invitation {fact.body.id[:SHORT_ID_SIZE]}"
        yield _Change(fact.key, fact.peer, Step(text, fact.heard_ms, fact.cited))
    for invitation, facts in _cancellations(evidence).items():
        name = f"the invitation {invitation[:SHORT_ID_SIZE]}"
        undated = [fact for fact in facts if not fact.heard_ms]
        # A record that is older than the history may be a copy.
        action = f"cancelled {name}, or has copied its cancellation" if undated else f"cancelled {name}"
        for entry in undated or [min(facts, key=lambda fact: fact.heard_ms)]:
            step = Step(f"{evidence.of(entry.peer)} {action}", entry.heard_ms, entry.cited)
            yield _Change(invitation_key(invitation), entry.peer, step)


def _invitations(evidence: Evidence) -> Iterable[ParsedFact[InvitationRecord]]:
    """Return the oldest known fact of each invitation. A restored host publishes its invitations again."""
    facts = (*evidence.replaced(InvitationRecord), *evidence.standing(InvitationRecord))
    return {(fact.peer, fact.key): fact for fact in reversed(facts)}.values()


def _cancellations(evidence: Evidence) -> dict[str, list[ParsedFact[AccessRecord]]]:
    by_invitation: dict[str, list[ParsedFact[AccessRecord]]] = {}
    for fact in (*evidence.replaced(AccessRecord), *evidence.standing(AccessRecord)):
        kind, invitation = read_access_key(fact.key)
        if kind == CANCELLED:
            by_invitation.setdefault(invitation, []).append(fact)
    return by_invitation


def _newest_first(changes: Iterable[_Change]) -> list[Step]:
    steps = sorted((change.step for change in changes), key=lambda step: step.at_ms, reverse=True)
    omitted = len(steps[CHANGES_MAX:])
    return [*steps[:CHANGES_MAX], Step(f"earlier changes: {omitted}")] if omitted else steps


def _missing_history(evidence: Evidence) -> Iterator[Step]:
    if evidence.history_error:
        yield Step(f"earlier changes are unknown: {evidence.history_error}", depth=1)

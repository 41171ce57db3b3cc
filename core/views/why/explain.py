"""Finds the address, name, peer, container or other subject that `weave why` is asked about.

`adapters/agent/http/history_text.py` calls it in two steps: `history_search_terms` returns what to load from the
history, and `explain` returns the explanation. Both are pure. An argument can match several subjects, such as a
container and a DNS name; all of them are then explained.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from difflib import get_close_matches

from core.defaults import ENDPOINT
from core.facts.keys import (
    ATTACHMENT_PREFIX,
    FENCE_PREFIX,
    LINK_PREFIX,
    RETIRED_PREFIX,
    RING_PREFIX,
    SEED_PREFIX,
    TAKEOVER_PREFIX,
    peer_key,
    read_address_key,
    read_attachment_key,
    read_workload_key,
    service_key,
)
from core.facts.types import AddressRecord, AttachmentRecord, PeerRecord, WorkloadRecord
from core.ordered_set import OrderedSet
from core.policy.workloads import title_of
from core.types import Address, PeerName, address_of, address_text, cidr_of
from core.views.past_status import Past
from core.views.why.address import address_steps, holder_names
from core.views.why.changes import (
    KEYS_OF_CHANGES,
    invitation_ids,
    invitation_search_terms,
    invitation_steps,
    policy_keys,
    policy_names,
    policy_steps,
)
from core.views.why.dns_records import absolute, matching_names, name_steps, names
from core.views.why.docker_containers import docker_identities, docker_steps
from core.views.why.evidence import NOT_LIVE, Evidence, LiveState, Step
from core.views.why.history import HistoryFact
from core.views.why.peers import peer_steps
from core.views.why.projects import project_and_network_names, project_parts
from core.views.why.services import service_steps, services

QUESTION_SIZE_MAX = 300
"""The length limit of the argument, in characters. No valid name is longer."""
PREFIX_MIN = 6
"""The minimum length of a unique prefix that identifies a container."""
ADDRESSES_MAX = 8
"""Addresses of one container that are explained."""
CANDIDATES_MAX = 20_000
"""Names that are searched for similar ones when nothing matches."""
GUESSES_MAX = 5
_OF_RANGES = (RING_PREFIX, SEED_PREFIX, RETIRED_PREFIX)
_OF_ADDRESSES = (*_OF_RANGES, ATTACHMENT_PREFIX)
_OF_PEERS = (peer_key(), RETIRED_PREFIX, FENCE_PREFIX, TAKEOVER_PREFIX, LINK_PREFIX, *KEYS_OF_CHANGES)


@dataclass(frozen=True, slots=True)
class Explanation:
    """The output of `weave why`."""

    subject: str
    """The argument."""
    kind: str
    """`address`, `peer`, `service`, `container`, `name`, `project`, `network`, `policy` or `invitation`, joined by
    `+`; or `unknown`."""
    headline: str
    """The present state."""
    steps: tuple[Step, ...]
    """How it came about, nearest cause first."""


@dataclass(frozen=True, slots=True)
class _Meaning:
    """The subjects that an argument matches."""

    address: Address | None
    peers: tuple[PeerName, ...]
    """Peers with that name or nickname."""
    containers: tuple[str, ...]
    """Identities that equal the word or begin with it."""
    names: tuple[str, ...]
    """Registered DNS names: that in the weave domain, and those on named networks."""
    service: str
    """A present or removed service; empty if there is none."""


def history_search_terms(what: str, past: Past) -> tuple[str, ...]:
    """Return texts to search the history for: facts whose keys contain one of them may matter to the explanation."""
    evidence = Evidence(past, (), "")
    meaning = _meaning(what, evidence)
    terms = OrderedSet(policy_keys(evidence, what))
    if meaning.address is not None:
        terms.add_all((f"/{meaning.address:x}", *_OF_ADDRESSES))
    if meaning.peers:
        terms.add_all(_OF_PEERS)
    for container in meaning.containers:
        terms.add_all((f"/{container}/", *_OF_RANGES))
    if meaning.service:
        terms.add(service_key(meaning.service))
    if not meaning.peers and meaning.address is None:
        terms.add(f"/{absolute(what, past.context.config.domain)}/")
        terms.add(f"/{what}/")
        terms.add_all(invitation_search_terms(what))
        terms.add_all(f"/{name}/" for name in meaning.names)
    return tuple(terms)


def explain(
    what: str,
    past: Past,
    history: tuple[HistoryFact, ...],
    history_error: str = "",
    *,
    agent: LiveState = NOT_LIVE,
    is_root: bool = True,
) -> Explanation:
    """Explain a word. O(all facts).

    `history` holds the facts that the history found for `history_search_terms`; `history_error` explains why there are
    none.
    """
    evidence = Evidence(past, history, history_error, agent, is_root=is_root)
    meaning = _meaning(what, evidence)
    parts: list[tuple[str, str, tuple[Step, ...]]] = []
    if meaning.address is not None:
        parts.append(("address", *address_steps(evidence, meaning.address)))
    parts += [("peer", *peer_steps(evidence, peer)) for peer in meaning.peers]
    if meaning.service:
        parts.append(("service", *service_steps(evidence, meaning.service)))
    parts += [
        ("container", *_container_steps(evidence, holders)) for holders in _by_container(evidence, meaning.containers)
    ]
    parts += [("name", *name_steps(evidence, name)) for name in meaning.names]
    # Scripts read the kind, so a project, a policy or a stopped container with the same name does not change it.
    kinds = [kind for kind, _, _ in parts]
    parts += project_parts(evidence, what) if what else ()
    parts += [("policy", *policy_steps(evidence, key)) for key in policy_keys(evidence, what)]
    parts += [("invitation", *invitation_steps(evidence, ident)) for ident in invitation_ids(evidence, what)]
    if not parts:
        return _unknown(what, evidence)
    kind = "+".join(dict.fromkeys(kinds or (kind for kind, _, _ in parts)))
    steps = list(parts[0][2])
    for _, headline, more in parts[1:]:
        steps += [Step(headline, is_main=True), *(step.one_level_deeper() for step in more)]
    steps = [replace(step, text=step.text + (step.private if is_root else ""), private="") for step in steps]
    return _with_container_names(Explanation(what, kind, parts[0][1], tuple(steps)), evidence)


def _with_container_names(explanation: Explanation, evidence: Evidence) -> Explanation:
    """Replace the IDs of Docker's endpoints, which `docker ps` does not show, with the names of their containers."""
    by_id = {holder: record.name for holder, _, _, record in docker_identities(evidence)}

    def named(text: str) -> str:
        return re.sub(f"{ENDPOINT}[0-9a-f]+", lambda match: by_id.get(match[0], match[0]), text)

    steps = tuple(replace(step, text=named(step.text)) for step in explanation.steps)
    return replace(explanation, headline=named(explanation.headline), steps=steps)


def _meaning(what: str, evidence: Evidence) -> _Meaning:
    if not 0 < len(what) <= QUESTION_SIZE_MAX:
        return _Meaning(None, (), (), (), "")
    facts = evidence.past.context.facts
    named = [peer for peer in facts.peers() if peer == what]
    if not named:
        named = [fact.peer for fact in evidence.live(PeerRecord) if fact.body.nickname == what]
    return _Meaning(
        address=_address(what),
        peers=tuple(named),
        containers=_containers(what, evidence),
        names=matching_names(evidence, what),
        service=what.lower() if what.lower() in services(evidence) else "",
    )


def _address(what: str) -> Address | None:
    for read in (address_of, _address_of_cidr):
        try:
            return read(what)
        except ValueError:
            continue
    return None


def _address_of_cidr(what: str) -> Address:
    return cidr_of(what).address


def _idents(evidence: Evidence) -> tuple[str, ...]:
    idents = dict.fromkeys(read_attachment_key(fact.key)[0] for fact in evidence.live(AttachmentRecord))
    idents.update(dict.fromkeys(read_address_key(fact.key)[0] for fact in evidence.live(AddressRecord)))
    return tuple(idents)


def _containers(what: str, evidence: Evidence) -> tuple[str, ...]:
    every = _idents(evidence)
    if what in every:
        return (what,)
    pods = tuple(read_workload_key(fact.key) for fact in evidence.live(WorkloadRecord) if title_of(fact.body) == what)
    if pods:
        return pods
    local_first = sorted(docker_identities(evidence), key=lambda identity: identity[1] != evidence.me)
    named = [holder for holder, _, ident, record in local_first if what in (ident, record.name)]
    if named:
        return tuple(named)
    by_prefix = [ident for ident in every if ident.startswith(what)] if len(what) >= PREFIX_MIN else []
    if by_prefix:
        return tuple(by_prefix) if len(by_prefix) == 1 else ()
    # It may be the identity of an earlier container; then the history knows it.
    return (what,) if any(_ident_in(entry.fact.key) == what for entry in evidence.history()) else ()


def _by_container(evidence: Evidence, holders: tuple[str, ...]) -> list[list[str]]:
    """Group identities by their container. Docker gives a container one on each network."""
    owners = {holder: ident for holder, _, ident, _ in docker_identities(evidence)}
    groups: dict[str, list[str]] = {}
    for holder in holders:
        groups.setdefault(owners.get(holder, holder), []).append(holder)
    return list(groups.values())


def _container_steps(evidence: Evidence, holders: list[str]) -> tuple[str, tuple[Step, ...]]:
    ident = holders[0]
    steps: list[Step] = []
    hosts: OrderedSet[str] = OrderedSet()
    addresses: OrderedSet[Address] = OrderedSet()
    for fact in evidence.live(AttachmentRecord):
        container, ifname = read_attachment_key(fact.key)
        if container in holders:
            hosts.add(evidence.of(fact.peer))
            shown = " ".join(fact.body.addresses) + (f" to {fact.body.network}" if fact.body.network else "")
            text = f"{evidence.of(fact.peer)} attached it with {ifname} {shown} ({fact.body.why})"
            steps.append(Step(text, fact.body.at_ms, fact.cited, is_main=True))
            addresses.add_all(filter(None, map(_address, fact.body.addresses)))
    for pod in evidence.live(WorkloadRecord):
        if read_workload_key(pod.key) == ident:
            labels = f", with {', '.join(pod.body.labels)}" if pod.body.labels else ""
            steps.append(Step(f"{title_of(pod.body)} runs in it", pod.body.at_ms, pod.cited, private=labels))
    steps += docker_steps(evidence, ident)
    hosts.add_all(evidence.of(peer) for holder, peer, _, _ in docker_identities(evidence) if holder == ident)
    for lease in evidence.live(AddressRecord):
        if read_address_key(lease.key)[0] in holders:
            hosts.add(evidence.of(lease.peer))
            addresses.add(Address(lease.body.address))
    is_here = bool(hosts)
    deletions = [] if is_here else list(evidence.deletions(lambda key: _ident_in(key) == ident))
    for deletion in deletions:
        text = f"{evidence.of(deletion.origin.peer)} removed {_shown(deletion.fact.key)}"
        steps.append(Step(text, deletion.at_ms, is_main=deletion.at_ms == deletions[-1].at_ms))
    for address in tuple(addresses)[:ADDRESSES_MAX]:
        headline, chain = address_steps(evidence, address)
        steps.append(Step(headline, is_main=len(holder_names(evidence, address)) > 1))
        steps += (replace(step.one_level_deeper(), is_main=False) for step in chain)
    location = f"is on {', '.join(hosts)}" if is_here else "is no longer on the network"
    return f"container {ident} {location}", tuple(steps)


def _shown(key: str) -> str:
    """Describe what a deleted fact about a container was about. Only its key is left, which may be any text of a
    peer."""
    _, ifname = read_attachment_key(key)
    _, address = read_address_key(key)
    if address is not None:
        return f"its address {address_text(address)}"
    return f"its interface {ifname}" if ifname else key


def _ident_in(key: str) -> str:
    """Return the container that a fact's key names; empty for facts about other things."""
    return read_attachment_key(key)[0] or read_address_key(key)[0]


def _unknown(what: str, evidence: Evidence) -> Explanation:
    shown = what[:QUESTION_SIZE_MAX]
    peers = {fact.body.nickname or fact.peer: None for fact in evidence.live(PeerRecord)}
    by_id = {holder: record.name for holder, _, _, record in docker_identities(evidence)}
    domain = f".{evidence.past.context.config.domain}"
    searched: tuple[tuple[str, Callable[[], tuple[str, ...]]], ...] = (
        ("peer", lambda: tuple(peers)),
        ("container", lambda: tuple(dict.fromkeys(by_id.get(ident, ident) for ident in _idents(evidence)))),
        ("DNS record", lambda: tuple(name.removesuffix(domain) for name in names(evidence))),
        ("service", lambda: services(evidence)),
        ("project or network", lambda: project_and_network_names(evidence)),
        ("policy", lambda: policy_names(evidence)),
    )
    steps = []
    for kind, every in searched:
        candidates = every()[:CANDIDATES_MAX]
        near = (
            get_close_matches(shown, candidates, GUESSES_MAX)
            or [candidate for candidate in candidates if candidate.startswith(shown)][:GUESSES_MAX]
        )
        guess = f"; similar: {', '.join(near)}" if near else ""
        steps.append(Step(f"no {kind} has that name ({len(candidates)} searched){guess}", is_main=bool(near)))
    return Explanation(
        what, "unknown", f"{shown} is not a known address, peer, container, DNS name or service", tuple(steps)
    )

"""All policies and the labels of namespaces, as the facts of all hosts and the API server describe them.

Any host may change a policy, also one that another host has written: the highest revision wins, as with services. The
removal of a policy is a revision, too.

On a node of a Kubernetes cluster, the API server decides. The live node with the lowest peer name writes a copy of what
it says as facts. So policies hold when nodes start again without the server, and on hosts that are no nodes.

Several clusters may share a network. Each has its own policies and namespaces, also where their names are equal. Copies
say which cluster they are from, and a cluster changes no others. A policy that people apply counts in every cluster
that has no higher revision of its own.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from typing import Any

from core.context import RESERVE, Context
from core.events import PoliciesListed, PolicyRemove, PolicySet
from core.facts.keys import node_key, policy_key
from core.facts.types import NodeRecord, PolicyRecord, gone, put
from core.log_level import LogLevel
from core.policy.digest import digest
from core.policy.model import Policy, policy_within
from core.policy.parse import API_VERSIONS, DEFAULT_NAMESPACE, fail_closed_policy_of, identity_of, label_name, policy_of
from core.policy.policy_copies import TOO_LARGE, fits, is_placeholder, packed, unpacked
from core.policy.reader import ITEMS_MAX, PolicyError, shown, text
from core.types import PeerName, RequestId
from crdt.fact import STREAM_FACTS_MAX, STREAM_SIZE_MAX, size_of

NAMESPACE = "Namespace"
KUBERNETES = "kubernetes"
"""Author of copies of what the API server has."""
POLICIES_MAX = 4096
REMOVED_MAX = 1024
"""Removals that a host remembers. As long as it does, a host that was away cannot bring the policies back."""
REVISION_MAX = 1 << 62
"""Higher revisions make no sense, and are ignored."""


PolicyId = tuple[str, str]
"""Key of a policy or namespace, and the cluster that it is from; empty for one that people have applied."""


@dataclass(frozen=True, slots=True)
class Known:
    """A policy, or the labels of a namespace."""

    key: str
    content: Policy | tuple[str, dict[str, str]]
    """For a namespace, its name and labels."""
    record: PolicyRecord


class PolicyRegistry:
    """Policies and namespaces by key."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._news = context.facts.watch_keys((PolicyRecord,))
        self._cluster = ""
        """Identity of the Kubernetes cluster of this host; empty if it is no node, or does not know yet."""
        self._records: dict[str, dict[PeerName, PolicyRecord]] = {}
        """With whole documents."""
        self._listed: dict[str, PolicyRecord] | None = None
        """What the API server has; None where there is none, or before it has answered."""
        self._stale: dict[str, None] = {}
        self._changed: dict[PolicyId, None] = {}
        self._to_copy: dict[str, None] = {}
        self._clusters_of: dict[str, tuple[str, ...]] = {}
        """By key, the second parts of the identities under which it is in `known`."""
        self._counts: dict[int, int] = {}
        """How often each key with its document is in `known`: two clusters may have the same one."""
        self.known: dict[PolicyId, Known] = {}
        self.digest = 0
        """Of all keys and documents in `known`."""
        self.revision = 0
        """Incremented with every change of `known`."""

    # What there is.

    def take_changed(self) -> tuple[PolicyId, ...]:
        """Take in changed facts, and return all that has changed since the last call."""
        self._refresh()
        changed, self._changed = tuple(self._changed), {}
        return changed

    def _refresh(self) -> None:
        cluster = self._cluster_of(self._context.me)
        if cluster != self._cluster:
            self._cluster = cluster
            self._stale.update(dict.fromkeys((*self._records, *(self._listed or ()))))
        for peer, keys in self._news.items():
            for key in keys:
                record = self._context.facts.get(peer, key, PolicyRecord)
                if record is not None and 0 < record.revision < REVISION_MAX:
                    if record.author == KUBERNETES and not record.cluster:
                        # Version 0.2.0 does not write it.
                        record = replace(record, cluster=self._cluster_of(peer))
                    self._records.setdefault(key, {})[peer] = unpacked(record)
                else:
                    self._forget(peer, key)
                self._stale[key] = None
        self._news.clear()
        stale, self._stale = self._stale, {}
        for key in stale:
            changed = self._update(key)
            self._changed.update(dict.fromkeys(changed))
            self.revision += len(changed)
            if self._is_copied(key):
                self._to_copy.pop(key, None)

    def _cluster_of(self, peer: PeerName) -> str:
        node = self._context.facts.get(peer, node_key(), NodeRecord)
        return "" if node is None else node.cluster

    def _forget(self, peer: PeerName, key: str) -> None:
        """Drop a revision whose fact has gone, unless it is the policy that counts.

        A host removes a policy by a new revision. If a policy is just missing, its writer has lost its journal, and
        will write the policy again.
        """
        record = self._records.get(key, {}).get(peer)
        if record is None or (record.document and record is self.newest(key, record.cluster)):
            return
        del self._records[key][peer]
        if not self._records[key]:
            del self._records[key]

    def newest(self, key: str, cluster: str) -> PolicyRecord | None:
        """Return the highest revision in a cluster that is known as a fact, which may be a removal; without a cluster,
        the highest of all."""
        said = self._said(key, cluster)
        return None if not said else max(said, key=lambda item: (item[1].revision, item[0]))[1]

    def cluster_policy_copies(self) -> tuple[str, ...]:
        """Return the keys of the ClusterNetworkPolicies that nodes have copied from our API server. O(policies)."""
        prefix = policy_key("", "")
        copies = ((key, self.newest(key, self._cluster)) for key in self._records if key.startswith(prefix))
        return tuple(key for key, copy in copies if copy is not None and copy.author == KUBERNETES and copy.document)

    def _said(self, key: str, cluster: str) -> list[tuple[PeerName, PolicyRecord]]:
        """Return what counts in a cluster: its own records, and those of people."""
        said = self._records.get(key, {}).items()
        return [item for item in said if not cluster or item[1].cluster in ("", cluster)]

    def _counting(self, key: str) -> tuple[PolicyRecord, ...]:
        """Return the record that counts in each cluster. If no cluster has one, it is that of people."""
        listed = None if self._listed is None else self._listed.get(key)
        clusters = dict.fromkeys(record.cluster for record in self._records.get(key, {}).values() if record.cluster)
        if listed is not None:
            clusters[self._cluster] = None
        found: dict[str, PolicyRecord] = {}
        for cluster in clusters or ("",):
            record = self.newest(key, cluster)
            if self._listed is not None and cluster == self._cluster:
                is_copy = record is not None and record.author == KUBERNETES
                record = replace(listed, cluster=cluster) if listed is not None else None if is_copy else record
            if record is not None:
                found[record.cluster] = record
        return tuple(found.values())

    def _update(self, key: str) -> tuple[PolicyId, ...]:
        """Compute anew what counts under a key; return what is another one."""
        said = {record.cluster: _known(key, record) for record in self._counting(key) if record.document}
        now = {(key, cluster): known for cluster, known in said.items() if known is not None}
        before = {(key, cluster): self.known.pop((key, cluster)) for cluster in self._clusters_of.pop(key, ())}
        self.known.update(now)
        if now:
            self._clusters_of[key] = tuple(cluster for _, cluster in now)
        for known in now.values():
            self._count(known, 1)
        for known in before.values():
            self._count(known, -1)
        return tuple(each for each in {**before, **now} if before.get(each) != now.get(each))

    def _count(self, known: Known, change: int) -> None:
        """Add what is known to the digest, or take it out. One that several clusters have stands there once."""
        number = digest((known.key, known.record.document))
        count = self._counts.pop(number, 0)
        if count + change:
            self._counts[number] = count + change
        if not count or not count + change:
            self.digest ^= number

    # What people want.

    def perform(self, request: RequestId, command: PolicySet | PolicyRemove) -> None:
        """Carry out a command, and answer once it is on disk; or refuse it with the reason."""
        self._refresh()
        try:
            if self._listed is not None:
                raise PolicyError(
                    "the policies of this host are those of its Kubernetes cluster; change them by kubectl"
                )
            if isinstance(command, PolicySet):
                changes = self._set(command)
            else:
                changes = {self._key_of(name): "" for name in command.names}
        except PolicyError as error:
            self._context.refuse(request, str(error))
            return
        for key, document in changes.items():
            self._write(key, document, command.author)
        self._forget_old()
        self._context.answer(request)

    def listed(self, event: PoliciesListed) -> None:
        """Take in what the API server has. What cannot be enforced as it is written is closed, and shown as such."""
        found = {} if event.is_whole or self._listed is None else self._listed
        before, self._listed = {} if self._listed is None else self._listed, found
        changed = dict.fromkeys(event.removed)
        for document in event.documents:
            try:
                key, canonical = _canonical(_loaded(document))
            except PolicyError as error:
                self._context.note(LogLevel.WARNING, f"a policy or namespace of the API server cannot be read: {error}")
                continue
            old = before.get(key)
            if old is None or old.document != canonical:
                # Its cluster is added where it is read: this host may not know it yet.
                old = PolicyRecord(1, canonical, KUBERNETES, self._context.at.wall_ms)
            found[key], changed[key] = old, None
        for key in event.removed:
            found.pop(key, None)
        newest = ((key, self.newest(key, self._cluster)) for key in self._records)
        copies = (key for key, record in newest if record is not None and record.author == KUBERNETES)
        keys = dict.fromkeys((*before, *found, *event.removed, *copies))
        if found is before:
            # After a single change, parsing every policy again would make a series of changes quadratic.
            keys = {key: None for key in keys if key in changed or not self._is_copied(key)}
        self._stale.update(changed if found is before else keys)
        self._to_copy.update(keys)

    @property
    def is_listed(self) -> bool:
        """Whether the API server has listed its policies since this agent started."""
        return self._listed is not None

    @property
    def has_pending_copies(self) -> bool:
        """Whether the API server has said something that one node must write."""
        return bool(self._to_copy)

    def copy_listed(self) -> None:
        """Write a copy of what the API server has. Only one host of a cluster does that."""
        keys, self._to_copy = self._to_copy, {}
        for key in keys:
            if self._is_copied(key):
                continue
            wanted = (self._listed or {}).get(key)
            document = "" if wanted is None else wanted.document
            name = key.partition("/")[2]
            if not self._context.room:
                why = "this host has too many facts; remove containers, names or services"
                self._context.note(
                    LogLevel.WARNING, f"policy {name} is not kept for hosts without the API server: {why}"
                )
                continue
            if not fits(document):
                why = "allows nothing on hosts without the API server: it is too large for them; write several policies"
                self._context.note(LogLevel.WARNING, f"policy {name} {why}")
            self._write(key, document, KUBERNETES, self._cluster)
        self._forget_old()

    def _is_copied(self, key: str) -> bool:
        """Say whether the facts say the same as the API server."""
        copy, wanted = self.newest(key, self._cluster), (self._listed or {}).get(key)
        return ("" if copy is None else copy.document) == ("" if wanted is None else wanted.document)

    def _set(self, command: PolicySet) -> dict[str, str]:
        changes: dict[str, str] = {}
        for text_of_it in command.documents:
            document = _loaded(text_of_it)
            if document.get("kind") != NAMESPACE:
                policy_of(document)
            key, canonical = _canonical(document)
            title = key.removeprefix("policy/")
            if not fits(canonical):
                raise PolicyError(f"{title} is too large, also when compressed; write several policies")
            if key in changes:
                raise PolicyError(f"{title} is there twice")
            changes[key] = canonical
        if len({**self._clusters_of, **changes}) > POLICIES_MAX:
            raise PolicyError(f"there would be more than {POLICIES_MAX} policies, which is the limit; remove some")
        self._check_room(changes, command.author)
        return changes

    def _check_room(self, documents: dict[str, str], author: str) -> None:
        """Raise PolicyError if our stream cannot hold these policies in place of those that it has."""
        context, growth = self._context, 0
        for key, document in documents.items():
            old = context.facts.get(context.me, key, PolicyRecord)
            growth += size_of(put(key, packed(PolicyRecord(1, document, author[:64], context.at.wall_ms))))
            growth -= 0 if old is None else size_of(put(key, old))
        left = max(0, context.size_left - STREAM_SIZE_MAX // RESERVE)
        if growth > left or len(documents) > context.count_left - STREAM_FACTS_MAX // RESERVE:
            raise PolicyError(
                f"this host has no room for {len(documents)} policies of {growth} bytes ({left} bytes are left); "
                "remove some, or apply a part of them on another host"
            )

    def _key_of(self, name: str) -> str:
        space, slash, rest = name.partition("/")
        keys = [policy_key(space, rest)] if slash else [policy_key("", name), policy_key(DEFAULT_NAMESPACE, name)]
        found = [key for key in keys if key in self._clusters_of]
        if len(found) != 1:
            why = "both a ClusterNetworkPolicy and one of the namespace default" if found else "no policy"
            raise PolicyError(f"{shown(name)} is {why}; see 'weave policy ls'")
        return found[0]

    def _write(self, key: str, document: str, author: str, cluster: str = "") -> None:
        before = self.newest(key, cluster)
        if before is not None and before.document == document:
            return
        revision, at_ms = (before.revision if before else 0) + 1, self._context.at.wall_ms
        self._context.write(put(key, packed(PolicyRecord(revision, document, author[:64], at_ms, cluster))))

    def _forget_old(self) -> None:
        """Delete our revisions that others have replaced, and the oldest of too many removals."""
        self._refresh()
        own = {key: said[self._context.me] for key, said in self._records.items() if self._context.me in said}
        # Without the removal, a revision that another host still has would count again.
        removals = sorted(
            (record.at_ms, key)
            for key, record in own.items()
            if not record.document and len(self._said(key, record.cluster)) == 1
        )
        old = [key for key, record in own.items() if record not in self._newest_of_each(key)]
        for key in dict.fromkeys((*old, *(key for _, key in removals[:-REMOVED_MAX]))):
            self._context.write(gone(key, PolicyRecord))

    def _newest_of_each(self, key: str) -> list[PolicyRecord | None]:
        """Return the highest revision in every cluster, and of all."""
        return [self.newest(key, record.cluster) for record in self._records[key].values()]


def _known(key: str, record: PolicyRecord) -> Known | None:
    """Parse a fact of any host, or what the API server says. What is no policy at all is ignored."""
    try:
        document = _loaded(record.document)
        if _canonical(document)[0] != key:
            return None
        if document.get("kind") == NAMESPACE:
            return Known(key, _namespace(document), record)
        policy = policy_within(fail_closed_policy_of(document), record.cluster)
        return Known(key, replace(policy, problem=TOO_LARGE) if is_placeholder(document) else policy, record)
    except PolicyError:
        return None


# Any: what a document holds is unknown until it is read.
def _loaded(document: str) -> dict[str, Any]:
    try:
        found = json.loads(document)
    except (ValueError, RecursionError) as error:
        raise PolicyError(f"this is no JSON: {error}") from error
    if not isinstance(found, dict):
        raise PolicyError(f"expected a policy, not {shown(found)}")
    return found


def _canonical(document: dict[str, Any]) -> tuple[str, str]:
    """Return the key of an object, and the part of it that matters, as JSON."""
    if document.get("kind") == NAMESPACE:
        name, labels = _namespace(document)
        key = policy_key(name, "")
        kept: dict[str, Any] = {"kind": NAMESPACE, "metadata": {"name": name, "labels": labels}}
    else:
        kind, namespace, name = identity_of(document)
        about = {"name": name, **({"namespace": namespace} if namespace else {})}
        key = policy_key(namespace, name)
        kept = {"kind": kind, "apiVersion": API_VERSIONS[kind], "metadata": about, "spec": document.get("spec")}
    return key, json.dumps(kept, sort_keys=True, separators=(",", ":"), ensure_ascii=False)


def _namespace(document: dict[str, Any]) -> tuple[str, dict[str, str]]:
    about = document.get("metadata")
    if not isinstance(about, dict):
        raise PolicyError(f"{NAMESPACE}: metadata with a name is missing")
    name = label_name(about.get("name"), f"{NAMESPACE}: metadata.name")
    labels = about.get("labels") or {}
    if not isinstance(labels, dict) or len(labels) > ITEMS_MAX:
        raise PolicyError(f"{NAMESPACE} {name}: expected labels, not {shown(labels)}")
    where = f"{NAMESPACE} {name}: metadata.labels"
    return name, {text(key, where): text(value, where, may_be_empty=True) for key, value in labels.items()}

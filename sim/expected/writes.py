"""Records the policies, namespace labels and services that users have written, and what each writer's host knew.

This is the reference model of invariant I29 (`sim.checks.acknowledged_writes`). It keeps whole causal histories, and
knows nothing of the product's revisions, IDs or choice of a winner. A value is what users see of a definition.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from core.events import Command, PolicyRemove, PolicySet, ServiceBind, ServiceRemove, ServiceSet
from core.facts.keys import policy_key, service_key
from core.facts.policy_copies import unpacked
from core.facts.types import PolicyRecord, ServiceRecord
from core.ordered_set import OrderedSet
from core.services.status import ServiceStatus

REMOVAL = ""
"""The value of a removal."""
Record = PolicyRecord | ServiceRecord


@dataclass(eq=False, slots=True)
class Write:
    """What one command has written under one key."""

    value: str
    host: str
    at_ms: int
    """The host's wall clock. Together with the value, it identifies the write in every copy."""
    may_replace: OrderedSet[Write]
    """The writes that had reached the host in any way."""
    must_replace: OrderedSet[Write] = field(default_factory=OrderedSet)
    """Those that the host held once it had caught up, and those that they had replaced."""
    disks: OrderedSet[object] = field(default_factory=OrderedSet)
    """The `Disk.lifetime` of the host if it has acknowledged the write, and of each host that has saved it."""

    def __str__(self) -> str:
        return f"{self.value or 'the removal'} from {self.host}"

    def is_concurrent_with(self, other: Write) -> bool:
        return other is not self and other not in self.must_replace and self not in other.must_replace


@dataclass(frozen=True, slots=True)
class Intent:
    """What a command requests for one definition."""

    keys: tuple[str, ...]
    """There are two if a name without a namespace may mean either kind of policy."""
    content: str
    """The value of a policy, the targets of a service, or `REMOVAL`."""

    def is_met_by(self, record: Record) -> bool:
        return self.content == (" ".join(record.targets) if isinstance(record, ServiceRecord) else value_of(record))


@dataclass(slots=True)
class HostKnowledge:
    """What has reached one run of a host's agent."""

    possible: dict[str, list[str]] = field(default_factory=dict)
    """By key, the values that may be in force there, oldest first. Concurrent writes leave several."""
    listed: dict[str, str] | None = None
    """By key, the policies that the API server has sent last; None if it has sent no list."""
    policies_changed_us: int = -1
    """When a policy that it knew was last replaced or removed."""
    policy_added_us: int = -1
    """When it last learned of another policy."""


class ExpectedWrites:
    """All writes of a run."""

    def __init__(self) -> None:
        self.by_key: dict[str, list[Write]] = {}
        """In the order in which they were made."""
        self.at_host: defaultdict[int, HostKnowledge] = defaultdict(HostKnowledge)
        self.outside_model: OrderedSet[str] = OrderedSet()
        """The keys that Kubernetes or an earlier release has written. Both replace other writes without a warning."""

    def has_latest(self, host: int, key: str) -> bool:
        """Return whether the last write of a key must be in force on a host."""
        writes = self.by_key.get(key)
        if not writes or key in self.outside_model:
            return False
        return self.at_host[host].possible.get(key) == [writes[-1].value]

    def behind(self, key: str, records: Iterable[Record]) -> OrderedSet[Write]:
        """Return the writes of which these records are originals or copies."""
        stamps = OrderedSet((record.at_ms, value_of(record)) for record in records)
        return OrderedSet(write for write in self.by_key.get(key, ()) if (write.at_ms, write.value) in stamps)

    def is_contested(self, key: str) -> bool:
        """Return whether a key has had concurrent writes with different values."""
        writes = self.by_key.get(key, ())
        return any(one.value != other.value and one.is_concurrent_with(other) for one in writes for other in writes)


def replaced_by(writes: Iterable[Write]) -> OrderedSet[Write]:
    """Return the writes that must no longer count wherever these are known."""
    return OrderedSet(earlier for write in writes for earlier in write.must_replace)


def intents_of(command: Command) -> Iterator[Intent]:
    """Yield what a command requests, if it changes policies or services."""
    match command:
        case PolicySet():
            for document in command.documents:
                yield Intent((key_of(document),), policy_value(document))
        case PolicyRemove():
            for title in command.names:
                namespace, slash, name = title.rpartition("/")
                namespaces = (namespace,) if slash else ("", "default")
                yield Intent(tuple(policy_key(namespace, name) for namespace in namespaces), REMOVAL)
        case ServiceSet() | ServiceBind():
            yield Intent((service_key(command.name),), " ".join(command.targets))
        case ServiceRemove():
            yield Intent((service_key(command.name),), REMOVAL)


def value_of(definition: Record | ServiceStatus) -> str:
    """Return the value of a record, or of a service that a host lists."""
    if isinstance(definition, PolicyRecord):
        return policy_value(unpacked(definition).document)
    if not definition.kind:
        return REMOVAL
    port = f"{definition.port}/{definition.protocol}"
    parts = (definition.kind, port, *definition.hosts, *definition.targets, definition.check, definition.network)
    return " ".join(parts).rstrip() + " with the client's address" * definition.keeps_client_address


def policy_value(document: str) -> str:
    """Return the spec of a policy, or the labels of a namespace."""
    if not document:
        return REMOVAL
    parsed = json.loads(document)
    content = (parsed["metadata"].get("labels") or {}) if parsed["kind"] == "Namespace" else parsed.get("spec")
    return json.dumps(content, sort_keys=True)


def key_of(document: str) -> str:
    """Return the key of a policy or namespace."""
    parsed = json.loads(document)
    kind, metadata = parsed["kind"], parsed["metadata"]
    if kind == "Namespace":
        return policy_key(metadata["name"], "")
    namespace = (metadata.get("namespace") or "default") if kind == "NetworkPolicy" else ""
    return policy_key(namespace, metadata["name"])

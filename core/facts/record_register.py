"""Reads the hosts' records of one policy, namespace or service as a register (`crdt.register`), and builds new ones.

Every reader of such records selects the winner through `RecordRegister`.
"""

from collections.abc import Mapping
from dataclasses import replace

from core.facts.policy_copies import unpacked
from core.facts.types import PolicyRecord, ServiceRecord
from core.types import PeerName
from crdt.register import REMOVAL, Register, Write
from crdt.register_history import history_of, write_of

KUBERNETES = "kubernetes"
"""The author of copies from the API server."""
REVISION_MAX = 1 << 62
"""Higher revisions are invalid, and are ignored."""
REMOVED_MAX = 1024
"""The removals of each kind that a host keeps. While one exists, a returning host cannot bring the definition back."""
HISTORY_SIZE_MAX = 384
"""Bytes that a record needs for its revision, a full history and its writer."""

Definition = PolicyRecord | ServiceRecord


class RecordRegister[R: Definition](Register):
    """The records of one key, by holder.

    The API server is the only source of the policies that Kubernetes nodes copy. A key with such a copy therefore goes
    by revision alone, and has no conflicts.
    """

    def __init__(self, records: Mapping[PeerName, R]) -> None:
        self.records = records
        has_copy = any(map(is_from_kubernetes, records.values()))
        super().__init__(
            {
                holder: write_of(value_of(record), record.revision, () if has_copy else record.seen)
                for holder, record in records.items()
            }
        )

    @property
    def in_force(self) -> R | None:
        """The winner's record, which may be a removal; None without any record."""
        return self.records[PeerName(self.heads[0])] if self.heads else None

    def successor(self, record: R, writer: PeerName) -> R:
        """Return a new record with the revision and history with which it replaces all known ones."""
        return _stamped(record, self.write(value_of(record), writer, record.at_ms), writer)

    def record_of(self, copy: Write) -> R:
        """Return the record for a copy of a known write, with the original's writer and time."""
        holders = (holder for holder in self.records if self.writes[holder].value == copy.value)
        holder = max(holders, key=lambda holder: (self.writes[holder].id == copy.id, self.rank(holder)))
        return _stamped(self.records[holder], copy, self.records[holder].writer)


def value_of(record: Definition) -> str:
    """Return what makes two records equal writes. A service's former targets and projects are derived."""
    if isinstance(record, PolicyRecord):
        return unpacked(record).document
    if not record.kind:
        return REMOVAL
    targets = sorted(record.targets)
    value = ascii((record.kind, record.protocol, record.port, record.hosts, targets, record.check, record.network))
    if record.listen_address:
        value += f" at {record.listen_address}"
    return f"{value} keeps the client's address" if record.keeps_client_address else value


def is_from_kubernetes(record: Definition | None) -> bool:
    """Return whether a record is a node's copy from its API server."""
    return isinstance(record, PolicyRecord) and (record.author == KUBERNETES or bool(record.cluster))


def _stamped[R: Definition](record: R, write: Write, writer: str) -> R:
    return replace(record, revision=write.revision, seen=history_of(write), writer=writer)

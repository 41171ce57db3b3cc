"""Looks up, names and copies definitions: the records of policies, namespaces and services."""

from collections.abc import Iterable

from core.facts.index import FactIndex
from core.facts.keys import POLICY_PREFIX, service_key
from core.facts.record_register import REVISION_MAX, Definition, RecordRegister
from core.facts.types import PolicyRecord, ServiceRecord, put
from core.types import PeerName
from crdt.fact import FACT_BODY_SIZE_MAX, Change
from crdt.register import Write


def published(facts: FactIndex, key: str, peers: Iterable[PeerName]) -> dict[PeerName, Definition]:
    """Return the records of these peers under a key."""
    records = ((peer, facts.get(peer, key, PolicyRecord) or facts.get(peer, key, ServiceRecord)) for peer in peers)
    return {peer: record for peer, record in records if record is not None and is_valid(key, record)}


def is_valid(key: str, record: Definition) -> bool:
    """Check a record's key and revision. Under another key, a copy could overwrite any of this host's facts."""
    if isinstance(record, PolicyRecord):
        return key.startswith(POLICY_PREFIX) and 0 < record.revision < REVISION_MAX
    return key == service_key(record.name) and 0 <= record.revision < REVISION_MAX


def change_for(key: str, register: RecordRegister[Definition], copy: Write) -> Change | None:
    """Return the change that publishes a copy; None if a peer's record is so close to a limit that it cannot grow."""
    change = put(key, register.record_of(copy))
    return change if copy.revision < REVISION_MAX and len(change.body or b"") <= FACT_BODY_SIZE_MAX else None


def name_of(key: str) -> str:
    """Return the name under which users see a policy, namespace or service."""
    return key.partition("/")[2].strip("/")


def title_of(key: str) -> str:
    """Return its kind and its name, such as `the policy default/guard`."""
    if not key.startswith(POLICY_PREFIX):
        return f"the service {name_of(key)}"
    return f"the {'namespace' if key.endswith('/') else 'policy'} {name_of(key)}"

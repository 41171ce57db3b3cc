"""Finds the peers that were launched with `--ephemeral`, and so are removed automatically if they stay unreachable.

`core.membership.ephemeral_hosts` has the rules that apply to them.
"""

from core.facts.index import FactIndex
from core.facts.keys import ephemeral_key, peer_key
from core.facts.types import EphemeralRecord, PeerRecord
from core.types import PeerName


def timeout_of(facts: FactIndex, peer: str) -> int:
    """Return how many milliseconds a peer may be unreachable before it is removed; 0 for a permanent host.

    A host that was downgraded to a version without ephemeral hosts still has the fact, but does not follow the rules.
    """
    record = facts.get(PeerName(peer), ephemeral_key(), EphemeralRecord)
    writer = None if record is None else facts.get(PeerName(peer), peer_key(), PeerRecord)
    if record is None or writer is None or writer.version != record.version:
        return 0
    return max(record.timeout_ms, 0)


def is_ephemeral(facts: FactIndex, peer: str) -> bool:
    """Return whether a peer is removed automatically when it has vanished."""
    return timeout_of(facts, peer) > 0

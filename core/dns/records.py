"""Looks up the replicated DNS records (A/AAAA, SRV, TXT), and matches them against a request to remove records."""

from __future__ import annotations

from dataclasses import dataclass

from core.defaults import EXPORT_HOLDER
from core.dns.fqdn import key_of
from core.facts.index import FactIndex
from core.facts.types import NameRecord, PortRecord, TextRecord
from core.types import Address, PeerName

Record = NameRecord | PortRecord | TextRecord
KINDS: tuple[type[Record], ...] = (NameRecord, PortRecord, TextRecord)
EXPORTED, IMPORTED = EXPORT_HOLDER, "weave:import"
"""The `container` in the DNS records of services: exports resolve to containers, and imports to hosts."""
TEXT_SIZE_MAX = 255
"""Bytes of one text (RFC 1035 §3.3.14)."""
NUMBER_MAX = 65_535
"""The limit of port, priority and weight (RFC 2782)."""


def record_of(facts: FactIndex, peer: PeerName, key: str) -> Record | None:
    """Return a peer's DNS fact with this key; None if there is none."""
    for kind in KINDS:
        record = facts.get(peer, key, kind)
        if record is not None:
            return record
    return None


@dataclass(frozen=True, slots=True)
class Selection:
    """Selects the DNS facts of a host that match all fields."""

    container: str = ""
    """Empty for all containers."""
    name: str = ""
    """Absolute and in lower case; empty for all names."""
    addresses: tuple[Address, ...] = ()
    """Only facts with one of these addresses; empty for all facts."""
    kinds: tuple[type[Record], ...] = KINDS

    def has(self, record: Record) -> bool:
        """Return whether a fact is selected."""
        if not isinstance(record, self.kinds) or (self.container and record.container != self.container):
            return False
        if self.name and key_of(record.name) != self.name:
            return False
        return not self.addresses or (isinstance(record, NameRecord) and record.address in self.addresses)

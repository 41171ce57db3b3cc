"""Looks up the replicated DNS records (A/AAAA, SRV, TXT), and matches them against a request to remove records."""

from dataclasses import dataclass

from core.defaults import EXPORT_HOLDER
from core.dns.answer_types import NETWORK_KEY_PREFIX
from core.dns.fqdn import key_of
from core.facts.causes import Mark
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


def network_key(name: str) -> str:
    """Return the zone's key for `NAME.NETWORK.`, which differs from that of any other name."""
    return NETWORK_KEY_PREFIX + key_of(name)


def is_in_network(record: Record) -> bool:
    """Return whether a record is only for the members of a named network."""
    return isinstance(record, NameRecord) and Mark.NETWORK in record.why.marks


def zone_key(record: Record) -> str:
    """Return the key under which the zone serves a record."""
    if isinstance(record, PortRecord):
        return key_of(f"{record.service}.{record.name}")
    return network_key(record.name) if is_in_network(record) else key_of(record.name)


def records_of(facts: FactIndex, peer: PeerName) -> list[Record]:
    """Return all DNS facts of a peer."""
    return [record for kind in KINDS for _, record in facts.of(peer, kind)]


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

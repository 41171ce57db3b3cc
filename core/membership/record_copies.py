"""Decides which DNS records the migration gateway's host copies between Weave Net and weavenet.

The copies are registered under a separate owner, so no copy is copied back as if it were an original. Weave Net's own
records are registered at the gateway, too: Weave Net drops the records of a router that stops, but the unmigrated hosts
must keep resolving the containers of a host that is being migrated.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from core.defaults import COPIED_RECORDS
from core.dns.status import NameStatus
from core.membership.migration import DnsEntry, DnsRecord, RetainedRecords
from core.types import IPV4, address_text, family_of


@dataclass(frozen=True, slots=True)
class CopyPlan:
    """The changes on both sides, each sorted."""

    add_here: tuple[DnsRecord, ...]
    remove_here: tuple[DnsRecord, ...]
    add_at_gateway: tuple[DnsRecord, ...]
    remove_at_gateway: tuple[DnsRecord, ...]


class RecordCopies:
    """Plans the copies of one agent."""

    def __init__(self) -> None:
        self._retained: RetainedRecords | None = None

    def plan(self, entries: Sequence[DnsEntry], gateway: str, zone: Iterable[NameStatus], now_ms: int) -> CopyPlan:
        """Compare Weave Net's `entries` with our `zone`. `gateway` is the gateway's peer name in Weave Net."""
        old = {(entry.name, entry.address) for entry in entries if entry.origin != gateway and not entry.is_deleted}
        deleted = {(entry.name, entry.address) for entry in entries if entry.origin != gateway and entry.is_deleted}
        at_gateway = {
            (entry.name, entry.address) for entry in entries if entry.origin == gateway and not entry.is_deleted
        }
        ours, copies = set[DnsRecord](), set[DnsRecord]()
        for record in zone:
            if record.is_present and family_of(record.address) == IPV4:
                (copies if record.container == COPIED_RECORDS else ours).add(
                    (record.name, address_text(record.address))
                )
        if self._retained is None:
            # They may be records of a host that is being migrated, such as this one.
            self._retained = RetainedRecords()
            self._retained.update(sorted(copies | (at_gateway - ours)), (), (), now_ms)
        theirs = set(self._retained.update(sorted(old), deleted, ours, now_ms))
        return CopyPlan(
            add_here=tuple(sorted(theirs - copies)),
            remove_here=tuple(sorted(copies - theirs)),
            add_at_gateway=tuple(sorted((ours | theirs) - at_gateway)),
            remove_at_gateway=tuple(sorted(at_gateway - ours - theirs)),
        )

"""Tests which DNS records are copied between Weave Net and weavenet during a migration."""

from core.defaults import COPIED_RECORDS
from core.dns.status import NameStatus
from core.membership.migration import RETAIN_MS, DnsEntry, DnsRecord
from core.membership.record_copies import CopyPlan, RecordCopies
from core.types import PeerName, address_of

GATEWAY = "gateway"
OLD, NEW = ("old.weave.local.", "10.32.0.1"), ("new.weave.local.", "10.40.0.1")
NOTHING = CopyPlan((), (), (), ())


def entry(record: DnsRecord, origin: str, *, is_deleted: bool = False) -> DnsEntry:
    return DnsEntry(*record, "container", origin, is_deleted)


def ours(record: DnsRecord, container: str = "container", *, is_present: bool = True) -> NameStatus:
    return NameStatus(record[0], address_of(record[1]), container, PeerName("h1"), 30, is_present, "", 0)


def test_each_side_gets_the_records_of_the_other_and_no_copy_is_copied_back() -> None:
    copies = RecordCopies()
    assert copies.plan([entry(OLD, "router")], GATEWAY, [ours(NEW)], 0) == CopyPlan((OLD,), (), (NEW, OLD), ())
    entries = [entry(OLD, "router"), entry(OLD, GATEWAY), entry(NEW, GATEWAY)]
    assert copies.plan(entries, GATEWAY, [ours(NEW), ours(OLD, COPIED_RECORDS)], 1) == NOTHING
    assert copies.plan(entries, GATEWAY, [ours(OLD, COPIED_RECORDS)], 2) == CopyPlan((), (), (), (NEW,))


def test_a_tombstone_removes_both_copies_at_once() -> None:
    entries = [entry(OLD, "router", is_deleted=True), entry(OLD, GATEWAY)]
    assert RecordCopies().plan(entries, GATEWAY, [ours(OLD, COPIED_RECORDS)], 0) == CopyPlan((), (OLD,), (), (OLD,))


def test_a_new_agent_retains_the_copies_of_a_router_that_has_stopped() -> None:
    copies, entries, zone = RecordCopies(), [entry(OLD, GATEWAY)], [ours(OLD, COPIED_RECORDS)]
    assert copies.plan(entries, GATEWAY, zone, 0) == NOTHING
    assert copies.plan(entries, GATEWAY, zone, RETAIN_MS) == CopyPlan((), (OLD,), (), (OLD,))


def test_ipv6_records_and_withheld_records_are_not_copied() -> None:
    zone = [ours(("v6.weave.local.", "fd00::1")), ours(NEW, is_present=False)]
    assert RecordCopies().plan([], GATEWAY, zone, 0) == NOTHING

"""Tests the index of a host's own DNS records."""

from core.defaults.ip_range import COPIED_RECORDS
from core.dns.local_names import LocalNames
from core.dns.records import Selection
from core.facts.keys import text_key
from core.facts.types import TextRecord, gone, put
from crdt.fact import Change
from tests.unit.core.contexts import context_of, publish
from tests.unit.core.playbook import LOW, ME


def record(container: str, name: str) -> Change:
    return put(text_key(container, name), TextRecord(container, name, ("text",), 1, 0))


def test_records_are_found_by_container_and_by_name_until_they_are_deleted() -> None:
    context = context_of()
    names = LocalNames(context)
    publish(context, ME, record("c1", "Web."), record("c2", "web."), record("c2", "db."))
    assert [found.container for _, found in names.find(Selection(name="web."))] == ["c1", "c2"]
    assert [found.name for _, found in names.find(Selection("c2"))] == ["db.", "web."]
    publish(context, ME, gone(text_key("c1", "Web."), TextRecord))
    assert [found.container for _, found in names.find(Selection(name="web."))] == ["c2"]
    assert names.find(Selection("c1")) == ()


def test_records_of_peers_and_copies_from_a_migration_are_not_counted() -> None:
    context = context_of()
    names = LocalNames(context)
    publish(context, ME, record("c1", "web."), record(COPIED_RECORDS, "old."))
    publish(context, LOW, record("c7", "far."))
    assert names.count == 1

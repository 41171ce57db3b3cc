"""Tests how changes in the replicated state update the cluster-wide DNS zone, and the cost of an update."""

import random

from core.config import Config
from core.context import Context
from core.dns.records import IMPORTED, KINDS
from core.dns.zone import Zone
from core.facts.causes import reason_of
from core.facts.derived import Index
from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.types import NameRecord, PeerRecord, gone, put
from core.types import Instant, PeerName, address_of
from crdt.fact import Fact, Origin
from crdt.store import Store
from tests.unit.core.playbook import update_zone

ME, ONE, TWO = (PeerName(f"02:00:00:00:00:0{digit}") for digit in (5, 7, 9))
A, B = address_of("10.32.0.1"), address_of("10.32.0.2")
WEB = "Web.weave.local."


def context_of(facts: FactIndex) -> Context:
    return Context(Config(ME, "me"), Store(), facts, random.Random(1), Instant(1_000, 0))


def test_new_incarnation_of_a_peer_immediately_invalidates_its_old_records() -> None:
    facts = FactIndex(Origin(ME, 1))
    zone = Zone(context_of(facts))
    record = put("dns/1", NameRecord("c1", WEB, A, -1, reason_of("attach"), 0))
    facts.absorb(Origin(ONE, 1), (Fact(1, record.key, record.kind, record.body),))
    update_zone(zone, (ONE,))
    assert zone.answers(WEB.lower()) is not None
    peer_record = put(peer_key(), PeerRecord("n", "0", 6783, 0))
    facts.absorb(Origin(ONE, 2), (Fact(1, peer_record.key, peer_record.kind, peer_record.body),))
    zone.facts_changed()
    assert zone.answers(WEB.lower()) is None


def test_container_name_takes_precedence_over_an_imported_service() -> None:
    facts = FactIndex(Origin(ME, 1))
    zone = Zone(context_of(facts))
    names = [NameRecord(IMPORTED, WEB, B, -1, "service", 0), NameRecord("c1", WEB, A, -1, "attach", 0)]
    for number, (peer, record) in enumerate(zip((ONE, TWO), names, strict=True)):
        change = put(f"dns/{number}", record)
        facts.absorb(Origin(peer, 1), (Fact(1, change.key, change.kind, change.body),))

    def resolve() -> list[int]:
        records = zone.answers(WEB.lower())
        return [host.address for host in records.hosts] if records else []

    update_zone(zone, (ONE, TWO))
    assert resolve() == [A]
    assert [name.container for name in zone.describe()] == ["c1"]
    change = gone("dns/1", NameRecord)
    facts.absorb(Origin(TWO, 1), (Fact(2, change.key, change.kind, change.body),))
    zone.facts_changed()
    assert resolve() == [B]


def test_index_reports_only_the_dns_records_that_changed() -> None:
    facts = FactIndex(Origin(ME, 1))
    for number in range(300):
        change = put(f"dns/{number}", NameRecord("c", f"n{number}.weave.local.", A, -1, reason_of("attach"), 0))
        facts.absorb(Origin(ONE, 1), (Fact(number + 1, change.key, change.kind, change.body),))
    index = Index(facts, KINDS, lambda peer, key, _record: [(peer, key)], keeps_changes=True)
    assert len(index.take_changes()) == 300
    change = gone("dns/7", NameRecord)
    facts.absorb(Origin(ONE, 1), (Fact(301, change.key, change.kind, change.body),))
    assert list(index.take_changes()) == [(ONE, "dns/7")]
    change = put(peer_key(), PeerRecord("n", "0", 6783, 0))
    facts.absorb(Origin(TWO, 1), (Fact(1, change.key, change.kind, change.body),))
    assert not index.take_changes()

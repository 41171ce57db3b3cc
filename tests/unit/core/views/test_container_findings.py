"""Tests the report about a service whose volumes are on several hosts."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.facts.index import FactIndex
from core.facts.keys import container_key, inventory_key, peer_key
from core.facts.types import InventoryRecord, PeerRecord, put
from core.views.container_findings import split_volumes
from crdt.fact import Fact, Origin
from tests.unit.core.golden.record import CONTAINER
from tests.unit.core.playbook import HIGH, LOW, ME


@pytest.mark.parametrize(
    ("second", "is_reported"),
    [({}, True), ({"state": "stopped"}, False), ({"project": "blog"}, False), ({"has_volume": False}, False)],
)
def test_service_with_a_named_volume_on_two_hosts_is_reported(second: dict[str, object], is_reported: bool) -> None:
    facts = FactIndex(Origin(ME, 1))
    for peer, record in ((LOW, CONTAINER), (HIGH, replace(CONTAINER, **second))):
        changes = (
            put(peer_key(), PeerRecord(f"host{peer[-1]}", "1", 6783, 0)),
            put(inventory_key(), InventoryRecord("1")),
            put(container_key("c7"), record),
        )
        facts.absorb(
            Origin(peer, 1), [Fact(seq, item.key, item.kind, item.body) for seq, item in enumerate(changes, 1)]
        )
    results = [finding.result for finding in split_volumes(facts, (LOW, HIGH))]
    assert ["(host1, host9)" in result for result in results] == [True] * is_reported
    assert not list(split_volumes(facts, (LOW,)))

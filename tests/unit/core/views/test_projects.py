"""Tests the replicas of Compose services that have no interface of their own."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.facts.index import FactIndex
from core.facts.keys import container_key, inventory_key, peer_key
from core.facts.types import InventoryRecord, PeerRecord, put
from core.views.containers import CONNECTED, NOT_CONNECTED
from core.views.projects import compose_services
from crdt.fact import Fact, Origin
from tests.unit.core.golden.record import CONTAINER
from tests.unit.core.playbook import LOW, ME


@pytest.mark.parametrize(("host_state", "expected"), [(CONNECTED, "stopped"), (NOT_CONNECTED, "unreachable")])
def test_stopped_replica_is_listed_without_networks(host_state: str, expected: str) -> None:
    facts = FactIndex(Origin(ME, 1))
    changes = (
        put(peer_key(), PeerRecord("host1", "1", 6783, 0)),
        put(inventory_key(), InventoryRecord("1")),
        put(container_key("c7"), replace(CONTAINER, state="stopped", holders=(), addresses=(), networks=())),
    )
    facts.absorb(Origin(LOW, 1), [Fact(seq, item.key, item.kind, item.body) for seq, item in enumerate(changes, 1)])
    (service,) = compose_services(facts, {LOW: host_state}, ())
    assert [(replica.state, replica.networks) for replica in service.replicas] == [(expected, ())]

"""Tests the index of all hosts' Docker containers."""

from core.containers.index import all_containers, current_hosts
from core.facts.index import FactIndex
from core.facts.keys import container_key, inventory_key, peer_key
from core.facts.types import Body, InventoryRecord, PeerRecord, put
from crdt.fact import Fact, Origin
from tests.unit.core.golden.record import CONTAINER
from tests.unit.core.playbook import LOW, ME


def test_facts_of_a_downgraded_host_are_ignored() -> None:
    facts = FactIndex(Origin(ME, 1))

    def is_known_after(key: str, body: Body) -> bool:
        change = put(key, body)
        facts.absorb(Origin(LOW, 1), (Fact(facts.revision + 1, key, change.kind, change.body),))
        assert (LOW in current_hosts(facts)) == any(all_containers(facts))
        return LOW in current_hosts(facts)

    assert not is_known_after(peer_key(), PeerRecord("low", "0.8.0", 6783, 0))
    assert not is_known_after(container_key("c7"), CONTAINER)
    assert is_known_after(inventory_key(), InventoryRecord("0.8.0"))
    assert not is_known_after(peer_key(), PeerRecord("low", "0.7.0", 6783, 0))

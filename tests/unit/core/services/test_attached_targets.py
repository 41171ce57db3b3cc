"""Tests the explanation for a service whose target is on a named network."""

import pytest

from core.facts.types import ServiceRecord
from core.services.attached_targets import AttachedTargets
from tests.unit.core.views.history import past_of
from tests.unit.core.views.topology_map.facts import ANN, Hosts


@pytest.mark.parametrize(("target", "network"), [("id-shop-db-1:6379", "shop_default"), ("id-other:6379", "")])
def test_container_on_a_named_network_is_found_by_its_id(target: str, network: str) -> None:
    sample = Hosts()
    sample.run(ANN, "shop-db-1", "10.48.0.1 shop_default")
    service = ServiceRecord("db", 1, "export", "tcp", 6379, (), (target,), (), "tcp", 7)
    assert AttachedTargets(past_of(sample).context).named_network_of(service) == network

"""Tests the problems of Compose projects that only the facts of several hosts show."""

from dataclasses import replace

import pytest

from core.facts.keys import container_key, inventory_key, link_key, local_container_key
from core.facts.types import InventoryRecord, LinkRecord, LocalContainerRecord, gone, put
from core.health.problems import Problem
from core.types import PeerName
from core.views.problem_list import all_problems
from tests.unit.core.golden.record import CONTAINER
from tests.unit.core.views.history import past_of
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT, Hosts


def run_locally(sample: Hosts, peer: PeerName, names: str, *bridges: str) -> None:
    sample.publish(peer, put(inventory_key(), InventoryRecord("0.1.0")))
    for name in names.split():
        project, service = name.split("-")
        sample.publish(peer, put(local_container_key(name), LocalContainerRecord(name, project, service, bridges)))


def reported(sample: Hosts, kind: Problem) -> list[str]:
    past = past_of(sample)
    return [item.text for item in all_problems(past.describe(), past.context.facts) if item.kind == kind]


def test_bridge_whose_name_spans_hosts_elsewhere_is_reported_while_its_host_is_reachable() -> None:
    sample = Hosts()
    sample.run(ANN, "shop-web-1", "10.48.0.1 shop_default")
    run_locally(sample, CAT, "shop-db", "shop_default", "shop_private")
    (text,) = reported(sample, Problem.NETWORK_LOCAL)
    assert "shop_default is a local bridge on cat, although it spans hosts on ann: shop-db cannot" in text
    assert "'weave compose-up'" in text
    sample.publish(BOB, gone(link_key(CAT), LinkRecord))
    assert not reported(sample, Problem.NETWORK_LOCAL)


@pytest.mark.parametrize(
    ("on_bob", "network", "count"),
    [
        ("shop-search", "shop_default", 1),
        ("shop-search shop-web", "shop_default", 1),
        ("shop-search", "", 0),
        ("shop-web shop-db", "shop_default", 0),
        ("shop-db", "shop_default", 0),
        ("blog-search", "shop_default", 0),
    ],
)
def test_bridge_that_divides_a_project_is_reported_except_beside_weave(on_bob: str, network: str, count: int) -> None:
    sample = Hosts()
    sample.run(ANN, "shop-web-1", f"10.32.0.1 {network}")
    run_locally(sample, ANN, "shop-web shop-db", "later")
    run_locally(sample, BOB, on_bob, "later")
    assert len(reported(sample, Problem.NETWORK_LOCAL)) == count


@pytest.mark.parametrize("is_on_network", [True, False])
def test_dependency_is_reported_while_only_another_project_has_it(is_on_network: bool) -> None:
    sample, kind = Hosts(), Problem.SERVICE_IN_OTHER_PROJECT
    web = replace(CONTAINER, needs=("db.weave.local.",))
    sample.publish(ANN, put(inventory_key(), InventoryRecord("0.1.0")), put(container_key("web"), web))
    assert not reported(sample, kind)
    sample.run(BOB, "data-db-1", "10.32.0.130")
    (text,) = reported(sample, kind)
    assert "project shop depends on the service db, which exists only in another project (data)" in text
    if is_on_network:
        sample.run(CAT, "shop-DB-1", state="stopped")
    else:
        run_locally(sample, ANN, "shop-db")
    assert not reported(sample, kind)

"""Tests that `weave why`, the policy report and the web UI agree on which containers share a network."""

import pytest

from core.containers.description import PAUSED
from core.views.policy_access import policy_access
from core.views.why.connection import explain_connection
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.views.policy_report.shop import Shop, block, changes, protecting, service


@pytest.mark.parametrize(("outer", "is_near"), [("10.40.1.129", True), ("10.40.2.129", False)])
def test_containers_of_nested_subnets_are_neighbours_if_each_is_in_the_others(outer: str, is_near: bool) -> None:
    shop = Shop()
    shop.vps.attach("inner", addresses=("10.40.1.7/24",))
    shop.vps.attach("outer", addresses=(f"{outer}/12",))
    verdict = explain_connection(shop.snapshot(), outer, "10.40.1.7", "80").text.partition(":")[0]
    assert verdict == ("allowed" if is_near else "unreachable")
    spec = {"podSelector": {}, "ingress": [{"from": [block("0.0.0.0/0", f"{outer}/32")]}]}
    cuts, _ = changes(shop.report(policy("not-outer", spec)))
    assert any("outer to inner" in line for line in cuts) == is_near


@pytest.mark.parametrize(("client", "is_listed"), [("web", True), ("proxy", False)])
def test_policy_lists_only_the_clients_on_a_network_of_its_containers(client: str, is_listed: bool) -> None:
    shop = Shop()
    shop.service(shop.vps, "proxy", "other")
    shop.apply(protecting("db", {"from": [service(client)]}, egress=[{"to": [service(client)]}]))
    (listed,) = policy_access(shop.snapshot()).values()
    assert (bool(listed.ingress), bool(listed.egress)) == (is_listed, is_listed)


def test_an_egress_policy_lists_no_server_of_another_network() -> None:
    shop = Shop()
    shop.service(shop.vps, "proxy", "other")
    shop.apply(protecting("web", egress=[{"to": [service("proxy")]}]))
    (listed,) = policy_access(shop.snapshot()).values()
    assert listed.egress == ()


def test_a_policy_that_selects_nothing_lists_no_clients() -> None:
    shop = Shop()
    shop.apply(protecting("absent", {"from": [service("web")]}))
    (listed,) = policy_access(shop.snapshot()).values()
    assert (listed.selects, listed.ingress) == ((), ())


@pytest.mark.parametrize(("outer", "verdict"), [("10.48.8.129", "allowed"), ("10.48.9.129", "unreachable")])
def test_the_names_of_networks_do_not_isolate_overlapping_subnets(outer: str, verdict: str) -> None:
    shop = Shop()
    shop.vps.attach("outer", addresses=(f"{outer}/16",))
    assert shop.db.addresses == {"shop_default": "10.48.8.2"}
    assert explain_connection(shop.snapshot(), outer, "10.48.8.2", "5432").text.startswith(verdict)


def test_a_client_connects_from_the_address_that_subnet_isolation_accepts() -> None:
    shop = Shop()
    shop.vps.attach("inner", addresses=("10.40.1.7/24",))
    shop.vps.attach("both", addresses=("10.40.0.129/12", "10.40.1.9/24"))
    spec = {"podSelector": {}, "ingress": [{"from": [block("0.0.0.0/0", "10.40.1.9/32")]}]}
    document = policy("not-both", spec)
    cuts, _ = changes(shop.report(document))
    assert any("both to inner" in line for line in cuts)
    shop.apply(document)
    assert explain_connection(shop.snapshot(), "both", "10.40.1.7", "80").text.startswith("denied")


def test_the_report_lists_a_cut_that_takes_effect_when_a_container_is_unpaused() -> None:
    shop = Shop()
    shop.db.change(state=PAUSED)
    assert explain_connection(shop.snapshot(), "shop-web-1", "shop-db-1", "5432").text.startswith("unreachable")
    cuts, _ = changes(shop.report(protecting("db")))
    assert any(line.startswith("web to db") for line in cuts)

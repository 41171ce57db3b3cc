"""Tests that `weave why`, the policy report and the web UI agree on which containers share a network."""

from __future__ import annotations

import pytest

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
    (listed,) = shop.snapshot().status.policy.policies
    assert (bool(listed.receives_from), bool(listed.sends_to)) == (is_listed, is_listed)

"""Tests the routing rule and the nftables table that enforce egress policy."""

from contextlib import closing
from dataclasses import replace

import pytest

from core.kernel.policy_objects import EgressFirewall, EgressRule, EgressRules, SetId
from datapath.firewall import egress_policy
from datapath.firewall.nftables_cache import NftablesCache
from tests.kernel.new_namespace import in_new_namespace, run, show
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@in_new_namespace
def test_routing_rule_is_installed_once_and_removed() -> None:
    egress_policy.ensure_routing_rule("weave")
    egress_policy.ensure_routing_rule("weave")
    assert [rule["iif"] for rule in show("ip rule") if rule["priority"] == 50] == ["weave"]
    assert egress_policy.has_routing_rule()
    egress_policy.remove_routing_rule()
    assert not [rule for rule in (*show("ip rule"), *show("ip -6 rule")) if rule["priority"] == 50]


@in_new_namespace
def test_routing_rule_follows_a_renamed_bridge() -> None:
    egress_policy.ensure_routing_rule("weave")
    egress_policy.ensure_routing_rule("br1")
    for command in ("ip rule", "ip -6 rule"):
        assert [rule["iif"] for rule in show(command) if rule["priority"] == 50] == ["br1"]


@pytest.mark.parametrize("damage", ["nft flush chain inet weave-policy refused", "ip rule del priority 50"])
@pytest.mark.parametrize("covers_host", [False, True])
@in_new_namespace
def test_table_is_read_back_until_it_is_damaged(damage: str, covers_host: bool) -> None:
    rules = (
        EgressRule(False, "192.0.2.7/32"),
        EgressRule(True, "fd09::/64", 17, 53, 53),
        EgressRule(True, "0.0.0.0/0", 6, 80, 90),
    )
    sources = (("10.32.0.1", SetId(7)), ("fd00::1", SetId(7)))
    wanted = EgressFirewall(("10.32.0.0/12",), sources, (EgressRules(SetId(7), rules),), covers_host=covers_host)
    with closing(NftablesCache()) as cache:
        egress_policy.ensure(wanted, "weave")
        assert egress_policy.observe("weave", cache) == wanted
        run(damage)
        assert egress_policy.observe("weave", cache) == replace(wanted, is_intact=False)

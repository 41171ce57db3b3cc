"""Tests the routing rule and the nftables table that enforce egress policy."""

from __future__ import annotations

import os

import pytest

from datapath.firewall import egress_policy
from tests.kernel.new_namespace import in_new_namespace, run, show

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")


@in_new_namespace
def test_duplicate_and_outdated_routing_rules_are_replaced() -> None:
    for device in "", "iif weave":
        run(f"ip rule add priority 50 fwmark {egress_policy.PENDING}/{egress_policy.PENDING} {device} blackhole")
    egress_policy.ensure_routing_rule("weave")
    assert [rule["iif"] for rule in show("ip rule") if rule["priority"] == 50] == ["weave"]
    assert egress_policy.has_routing_rule()
    egress_policy.remove_routing_rule()
    assert not [rule for rule in (*show("ip rule"), *show("ip -6 rule")) if rule["priority"] == 50]
